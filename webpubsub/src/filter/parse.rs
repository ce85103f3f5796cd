//! Reads a filter, and checks the types of its terms.

use super::{Comparison, Function, Term};
use crate::ids;

/// Most values, names and calls in a filter. Each connection of the request's scope is compared with all of them.
const MAX_TERMS: usize = 1000;
/// Most brackets, calls and `not`s inside each other.
const MAX_DEPTH: usize = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Type {
    Null,
    Flag,
    Number,
    Text,
    Groups,
}

type Typed = Result<(Term, Type), String>;

/// The functions: what each takes, and what it returns.
const FUNCTIONS: &[(&str, Function, &[Type], Type)] = &[
    ("startswith", Function::StartsWith, &[Type::Text, Type::Text], Type::Flag),
    ("endswith", Function::EndsWith, &[Type::Text, Type::Text], Type::Flag),
    ("contains", Function::Contains, &[Type::Text, Type::Text], Type::Flag),
    ("indexof", Function::IndexOf, &[Type::Text, Type::Text], Type::Number),
    ("length", Function::Length, &[Type::Text], Type::Number),
    ("length", Function::Length, &[Type::Groups], Type::Number),
    ("substring", Function::Substring, &[Type::Text, Type::Number], Type::Text),
    ("substring", Function::Substring, &[Type::Text, Type::Number, Type::Number], Type::Text),
    ("tolower", Function::ToLower, &[Type::Text], Type::Text),
    ("toupper", Function::ToUpper, &[Type::Text], Type::Text),
    ("trim", Function::Trim, &[Type::Text], Type::Text),
    ("concat", Function::Concat, &[Type::Text, Type::Text], Type::Text),
];

const COMPARISONS: [(&str, Comparison); 6] = [
    ("eq", Comparison::Eq),
    ("ne", Comparison::Ne),
    ("gt", Comparison::Gt),
    ("ge", Comparison::Ge),
    ("lt", Comparison::Lt),
    ("le", Comparison::Le),
];

/// The condition that `text` states. An error says what is wrong, and where.
pub(super) fn condition(text: &str) -> Result<Term, String> {
    let mut parser = Parser { rest: text, terms: 0, depth: 0 };
    let read = parser.any().and_then(|typed| match parser.rest.trim().is_empty() {
        true => flag(typed),
        false => Err("an operator is missing".to_owned()),
    });
    read.map_err(|why| {
        let at = text[..text.len() - parser.rest.len()].chars().count();
        format!("the filter is not valid after {at} characters: {why}")
    })
}

fn flag((term, kind): (Term, Type)) -> Result<Term, String> {
    kind.fits(Type::Flag).then_some(term).ok_or_else(|| "this is not a condition".to_owned())
}

fn single((term, kind): (Term, Type)) -> Result<Term, String> {
    (kind != Type::Groups).then_some(term).ok_or_else(|| "`groups` cannot be compared".to_owned())
}

/// A text that is compared with an ID may be the alias that an event handler got.
fn resolve_alias(compared_with: &Term, term: &mut Term) {
    if let (Term::User | Term::Connection, Term::Text(text)) = (compared_with, term) {
        *text = ids::resolve(text);
    }
}

impl Type {
    fn fits(self, other: Self) -> bool {
        self == other || self == Self::Null || other == Self::Null
    }
}

struct Parser<'a> {
    rest: &'a str,
    terms: usize,
    depth: usize,
}

impl<'a> Parser<'a> {
    /// The letters and digits that come next.
    fn word(&mut self) -> &'a str {
        self.rest = self.rest.trim_start();
        let end = self.rest.find(|letter: char| !letter.is_ascii_alphanumeric() && !matches!(letter, '-' | '+'));
        &self.rest[..end.unwrap_or(self.rest.len())]
    }

    fn takes_word(&mut self, wanted: &str) -> bool {
        let found = self.word().eq_ignore_ascii_case(wanted);
        self.rest = &self.rest[if found { wanted.len() } else { 0 }..];
        found
    }

    fn takes(&mut self, sign: char) -> bool {
        self.rest.trim_start().strip_prefix(sign).map(|rest| self.rest = rest).is_some()
    }

    fn any(&mut self) -> Typed {
        self.chain("or", Term::Any, |parser| parser.chain("and", Term::All, Self::comparison))
    }

    fn chain(&mut self, word: &str, join: fn(Vec<Term>) -> Term, part: fn(&mut Self) -> Typed) -> Typed {
        let first = part(self)?;
        if !self.word().eq_ignore_ascii_case(word) {
            return Ok(first);
        }
        let mut terms = vec![flag(first)?];
        while self.takes_word(word) {
            terms.push(flag(part(self)?)?);
        }
        Ok((join(terms), Type::Flag))
    }

    fn comparison(&mut self) -> Typed {
        let (left, kind) = self.negation()?;
        let Some((_, how)) = COMPARISONS.into_iter().find(|(word, _)| self.takes_word(word)) else {
            return Ok((left, kind));
        };
        let (right, other) = self.negation()?;
        let (mut left, mut right) = (single((left, kind))?, single((right, other))?);
        if matches!(how, Comparison::Eq | Comparison::Ne) {
            resolve_alias(&left, &mut right);
            resolve_alias(&right, &mut left);
        } else if !kind.fits(other) {
            return Err("these values cannot be compared".to_owned());
        }
        Ok((Term::Compare(how, Box::new([left, right])), Type::Flag))
    }

    /// As in OData, `not` binds more tightly than a comparison, and less tightly than `in`.
    fn negation(&mut self) -> Typed {
        if !self.takes_word("not") {
            return self.membership();
        }
        self.terms += 1;
        Ok((Term::Not(Box::new(flag(self.deeper(Self::negation)?)?)), Type::Flag))
    }

    fn membership(&mut self) -> Typed {
        let left = self.operand()?;
        if !self.takes_word("in") {
            return Ok(left);
        }
        let left = Box::new(single(left)?);
        if self.takes_word("groups") {
            return Ok((Term::InGroups(left), Type::Flag));
        }
        if !self.takes('(') {
            return Err("`in` needs a list in brackets, or `groups`".to_owned());
        }
        let list = if self.takes(')') { Vec::new() } else { self.list()? };
        if let [(Term::Groups, _)] = list[..] {
            return Ok((Term::InGroups(left), Type::Flag));
        }
        let mut list = list.into_iter().map(single).collect::<Result<Vec<_>, _>>()?;
        list.iter_mut().for_each(|item| resolve_alias(&left, item));
        Ok((Term::InList(left, list), Type::Flag))
    }

    /// Terms with commas between them, up to the closing bracket.
    fn list(&mut self) -> Result<Vec<(Term, Type)>, String> {
        let mut terms = vec![self.deeper(Self::any)?];
        while self.takes(',') {
            terms.push(self.deeper(Self::any)?);
        }
        self.takes(')').then_some(terms).ok_or_else(|| "a closing bracket is missing".to_owned())
    }

    fn deeper(&mut self, part: fn(&mut Self) -> Typed) -> Typed {
        if self.depth == MAX_DEPTH {
            return Err(format!("it has more than {MAX_DEPTH} levels"));
        }
        self.depth += 1;
        let read = part(self);
        self.depth -= 1;
        read
    }

    fn operand(&mut self) -> Typed {
        self.terms += 1;
        if self.terms > MAX_TERMS {
            return Err(format!("it has more than {MAX_TERMS} terms"));
        }
        if self.takes('\'') {
            return self.text();
        }
        if self.takes('(') {
            let [one] = self.list()?.try_into().map_err(|_| "a list may only follow `in`")?;
            return Ok(one);
        }
        let word = self.word();
        self.rest = &self.rest[word.len()..];
        Ok(match word.to_ascii_lowercase().as_str() {
            "null" => (Term::Null, Type::Null),
            "true" => (Term::Flag(true), Type::Flag),
            "false" => (Term::Flag(false), Type::Flag),
            "userid" => (Term::User, Type::Text),
            "connectionid" => (Term::Connection, Type::Text),
            "groups" => (Term::Groups, Type::Groups),
            name if self.takes('(') => self.call(name)?,
            other => {
                let number = other.parse().map_err(|_| "userId, connectionId, groups or a value is missing")?;
                (Term::Number(number), Type::Number)
            }
        })
    }

    fn call(&mut self, name: &str) -> Typed {
        let (terms, types): (Vec<Term>, Vec<Type>) = self.list()?.into_iter().unzip();
        let fits = |wanted: &[Type]| wanted.len() == types.len() && wanted.iter().zip(&types).all(|(a, b)| a.fits(*b));
        let found = FUNCTIONS.iter().find(|(known, _, wanted, _)| *known == name && fits(wanted));
        let (_, function, _, result) = found.ok_or("there is no such function for these arguments")?;
        Ok((Term::Call(*function, terms), *result))
    }

    /// A text behind its opening quote. Two quotes stand for one.
    fn text(&mut self) -> Typed {
        let mut text = String::new();
        loop {
            let (part, rest) = self.rest.split_once('\'').ok_or("a closing quote is missing")?;
            text.push_str(part);
            let Some(after) = rest.strip_prefix('\'') else {
                self.rest = rest;
                return Ok((Term::Text(text), Type::Text));
            };
            text.push('\'');
            self.rest = after;
        }
    }
}
