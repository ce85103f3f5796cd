//! Paths to values in JSON.

/// Most steps in a path. Each step reads its part of the record again.
const MAX_STEPS: usize = 32;

/// A path such as `$.a."b c"[0]`.
#[derive(Debug)]
pub struct Path {
    pub steps: Vec<Step>,
    /// Its position among the paths of its view.
    pub number: usize,
    /// As it was typed.
    pub text: String,
}

/// A step of a path.
#[derive(Debug)]
pub enum Step {
    Member { name: String, is_quoted: bool },
    Item(usize),
}

impl Path {
    /// White space around the steps does not count: YAML makes a space of each line end.
    pub fn parse(text: &str, number: usize) -> Result<Self, String> {
        let mut rest = text.trim_start().strip_prefix('$').ok_or("a path begins with $, as in $.temp")?;
        let mut steps = Vec::new();
        while !rest.trim().is_empty() {
            let (step, after) = step(rest.trim_start()).ok_or_else(|| expected(rest))?;
            steps.push(step);
            rest = after;
        }
        if steps.len() > MAX_STEPS {
            return Err(format!("a path has at most {MAX_STEPS} steps"));
        }
        Ok(Self { steps, number, text: text.trim().to_owned() })
    }

    /// Fails if a name without quotes was hardly meant as the name of a field.
    pub fn check(&self) -> Result<(), String> {
        let is_odd = |name: &str| {
            name.is_empty()
                || name.starts_with(['\'', '`', '‘', '“', '„'])
                || name.ends_with([',', ';', ']', '\\'])
                || name.contains(|c: char| c.is_control() || matches!(c, '\u{200b}' | '\u{2060}' | '\u{feff}'))
                || ["()", " #", " + ", " / ", " | "].iter().any(|sign| name.contains(sign))
        };
        self.steps.iter().try_for_each(|step| match step {
            Step::Member { name, is_quoted: false } if is_odd(name) => {
                Err(format!("if {name:?} is the name of a field, put it in double quotes, as in $.\"a name\""))
            }
            _ => Ok(()),
        })
    }
}

fn expected(rest: &str) -> String {
    let is_all_items = rest.starts_with("[*]") || rest.starts_with("[]");
    let hint = if is_all_items { "; transform.unnest gives a row for each item" } else { "" };
    format!("at {rest:?}: expected .name, .\"a name\" or [0]{hint}")
}

fn step(text: &str) -> Option<(Step, &str)> {
    if let Some(quoted) = text.strip_prefix(".\"") {
        let (name, rest) = quoted.split_once('"')?;
        return Some((Step::Member { name: name.to_owned(), is_quoted: true }, rest));
    }
    if let Some(plain) = text.strip_prefix('.') {
        let (name, rest) = plain.split_at(plain.find(['.', '[']).unwrap_or(plain.len()));
        let step = Step::Member { name: name.trim().to_owned(), is_quoted: false };
        return (!name.is_empty() && !name.contains(['*', '"'])).then_some((step, rest));
    }
    let (index, rest) = text.strip_prefix('[')?.split_once(']')?;
    Some((Step::Item(index.parse().ok()?), rest))
}
