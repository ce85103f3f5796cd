//! From the tree of a YAML file to a view.

use ring::digest;

use super::expr::{Expr, FUNCTIONS, Function, MAX_PATTERN_BYTES, METAS};
use super::path::{Path, Step};
use super::times::{ANY_FORMAT, TimeFormat, UNITS, zone};
use super::{Column, Type, Value, View, ViewError, check};
use crate::yaml::{Content, Node};

/// Longest name of a view or a column, bytes.
const MAX_NAME_BYTES: usize = 63;
/// Most columns in `partition_by`.
const MAX_PARTITION_COLUMNS: usize = 8;

/// What is known of a definition so far.
#[derive(Default)]
struct Parser {
    /// Of the columns, in lower case: to most readers of Parquet, the case does not matter.
    names: Vec<String>,
    paths: usize,
    unnests: bool,
    /// Whether anything works only for a record that is no array.
    expects_reading: bool,
    /// Whether anything works only for a record that is an array.
    expects_array: bool,
    /// The first mistake with which the view can still run.
    mistake: Option<ViewError>,
}

/// The view, and the first mistake with which it can still run.
pub fn view(root: &Node) -> Result<(View, Option<ViewError>), ViewError> {
    root.only(&["name", "version", "format", "definition"])?;
    let name = root.need("name")?;
    if !is_name(name.text()?, |c| c.is_ascii_lowercase()) {
        return Err(name.error("a view's name has 1 to 63 of a-z, 0-9 and _, and begins with a letter"));
    }
    let version = root.get("version").map_or(Ok(1), |version| {
        let number = version.text()?.parse().ok().filter(|number| *number > 0);
        number.ok_or_else(|| version.error("expected a whole number from 1"))
    })?;
    root.get("format").map_or(Ok(()), |format| format.one_of(&[("json", ())]))?;

    let definition = root.need("definition")?.only(&["columns", "transform", "output"])?;
    let mut parser = Parser::default();
    let transform = definition.get("transform").map(|it| it.only(&["where", "unnest"])).transpose()?;
    let unnest = transform.and_then(|it| it.get("unnest")).map(|it| parser.unnest(it)).transpose()?;
    let listed = definition.need("columns")?;
    let columns = parser.columns(listed)?;
    if columns.is_empty() {
        return Err(listed.error("a view needs at least one column"));
    }
    let condition = transform.and_then(|it| it.get("where"));
    let filter = condition.map(|it| parser.typed(it, Type::Boolean, &ANY_FORMAT)).transpose()?;
    let partitions = definition.get("output").map_or(Ok(Vec::new()), |output| parser.partitions(output))?;
    let view = View {
        name: name.text()?.to_owned(),
        version,
        digest: digest_of(definition),
        columns,
        partitions,
        filter,
        unnest,
        splits_arrays: parser.expects_reading && !parser.expects_array,
        paths: parser.paths,
    };
    Ok((view, parser.mistake))
}

fn digest_of(definition: &Node) -> [u8; 32] {
    let (mut plain, mut bytes) = (String::new(), [0; 32]);
    definition.write_plainly(&mut plain);
    bytes.copy_from_slice(digest::digest(&digest::SHA256, plain.as_bytes()).as_ref());
    bytes
}

fn is_name(text: &str, is_letter: fn(char) -> bool) -> bool {
    let fits = |c: char| is_letter(c) || c.is_ascii_digit() || c == '_';
    text.len() <= MAX_NAME_BYTES && text.starts_with(is_letter) && text.chars().all(fits)
}

fn time_format(column: &Node) -> Result<TimeFormat, ViewError> {
    let named = |node: &Node| {
        zone(node.text()?).ok_or_else(|| node.error("expected a time zone such as Europe/Berlin or +01:00"))
    };
    let unit = column.get("unit").map(|unit| unit.one_of(UNITS)).transpose()?;
    Ok(TimeFormat { unit, zone: column.get("timezone").map(named).transpose()? })
}

impl Parser {
    fn note(&mut self, node: &Node, checked: Result<(), String>) {
        if let Err(problem) = checked {
            self.mistake.get_or_insert_with(|| node.error(problem));
        }
    }

    fn unnest(&mut self, node: &Node) -> Result<Path, ViewError> {
        self.unnests = true;
        let node = if node.text().is_ok() { node } else { node.only(&["json_path"])?.need("json_path")? };
        let path = self.path_in_record(node)?;
        self.expects_array |= path.steps.is_empty();
        Ok(path)
    }

    fn partitions(&mut self, output: &Node) -> Result<Vec<Column>, ViewError> {
        output.only(&["format", "partition_by"])?;
        output.get("format").map_or(Ok(()), |format| format.one_of(&[("parquet", ())]))?;
        let Some(listed) = output.get("partition_by") else { return Ok(Vec::new()) };
        if listed.items()?.len() > MAX_PARTITION_COLUMNS {
            return Err(listed.error(format!("a view is partitioned by at most {MAX_PARTITION_COLUMNS} columns")));
        }
        self.columns(listed)
    }

    fn columns(&mut self, list: &Node) -> Result<Vec<Column>, ViewError> {
        list.items()?.iter().map(|node| self.column(node)).collect()
    }

    fn column(&mut self, node: &Node) -> Result<Column, ViewError> {
        let name = node.only(&["name", "expr", "type", "unit", "timezone"])?.need("name")?;
        let text = name.text()?;
        if !is_name(text, |c| c.is_ascii_alphabetic() || c == '_') {
            return Err(name.error("a column's name has 1 to 63 letters, digits and _, and begins with no digit"));
        }
        if self.names.contains(&text.to_ascii_lowercase()) {
            return Err(name.error(format!("the view has a column {text} already")));
        }
        self.names.push(text.to_ascii_lowercase());
        let (kind, format) = (self.kind(node.need("type")?)?, time_format(node)?);
        let expr = self.typed(node.need("expr")?, kind, &format)?;
        if let Some(key) = node.get("unit").or(node.get("timezone")) {
            let has_date = expr.find(|it| matches!(it, Expr::Call(Function::Date, _))).is_some();
            if !has_date && !matches!(kind, Type::Date | Type::Timestamp) {
                return Err(key.error("this is only for a column with a date or a timestamp"));
            }
        }
        self.expects_reading |= expr.is_payload() && kind != Type::Varchar;
        Ok(Column { name: text.to_owned(), kind, expr, format })
    }

    fn kind(&mut self, node: &Node) -> Result<Type, ViewError> {
        let alias = node.one_of(Type::ALIASES);
        alias.or_else(|_| node.one_of(&Type::ALL.map(|kind| (kind.name(), kind))))
    }

    /// An expression whose value is converted to `kind`.
    fn typed(&mut self, node: &Node, kind: Type, format: &TimeFormat) -> Result<Expr, ViewError> {
        let expr = self.expr(node, format)?;
        self.note(node, check::conversion(&expr, kind, format));
        Ok(expr)
    }

    fn expr(&mut self, node: &Node, format: &TimeFormat) -> Result<Expr, ViewError> {
        const KEYS: [&str; 6] = ["json_path", "item", "meta", "lit", "fn", "args"];
        node.only(&KEYS)?;
        match KEYS.map(|key| node.get(key)) {
            [Some(path), None, None, None, None, None] => self.path_in_record(path).map(Expr::Path),
            [None, Some(path), None, None, None, None] if self.unnests => self.path(path).map(Expr::Item),
            [None, Some(path), None, None, None, None] => Err(path.error("name its array in transform.unnest")),
            [None, None, Some(meta), None, None, None] => {
                let meta = meta.one_of(METAS)?;
                Ok(Expr::Meta(meta))
            }
            [None, None, None, Some(literal), None, None] => self.literal(literal).map(Expr::Literal),
            [None, None, None, None, Some(function), _] => self.call(function, node.need("args")?, format),
            _ => Err(node.error("an expression has exactly one of: json_path, item, meta, lit, fn with args")),
        }
    }

    fn path_in_record(&mut self, node: &Node) -> Result<Path, ViewError> {
        let path = self.path(node)?;
        self.expects_reading |= matches!(path.steps[..], [Step::Member { .. }, ..]);
        self.expects_array |= matches!(path.steps[..], [Step::Item(_), ..]);
        Ok(path)
    }

    fn path(&mut self, node: &Node) -> Result<Path, ViewError> {
        let text = node.text()?;
        let path = Path::parse(text, self.paths).map_err(|why| node.error(why))?;
        self.paths += 1;
        self.note(node, path.check());
        Ok(path)
    }

    fn literal(&mut self, node: &Node) -> Result<Value<'static>, ViewError> {
        let (text, is_quoted) = (node.text()?, matches!(node.content, Content::Scalar { is_quoted: true, .. }));
        if !is_quoted && text.is_empty() {
            self.note(
                node,
                Err("the value is missing: write null, or put a string that begins with # in quotes".into()),
            );
        } else if !is_quoted && text.starts_with(['‘', '“', '„']) {
            self.note(node, Err("these are typographic quotes: use \" instead".into()));
        }
        Ok(Value::unquoted(text).filter(|_| !is_quoted).unwrap_or_else(|| Value::Text(text.to_owned().into())))
    }

    fn call(&mut self, name: &Node, listed: &Node, format: &TimeFormat) -> Result<Expr, ViewError> {
        let function = name.one_of(FUNCTIONS)?;
        let arguments = listed.items()?.iter().map(|it| self.expr(it, format)).collect::<Result<Vec<_>, _>>()?;
        let (name, given) = (name.text()?, arguments.len());
        self.note(listed, check::call(function, &arguments, format));
        match (function.arguments(), function, &arguments[..]) {
            (Some(needed), ..) if needed != given => {
                Err(listed.error(format!("the number of arguments of {name} is {needed}, not {given}")))
            }
            (None, _, []) => Err(listed.error(format!("{name} needs at least one argument"))),
            (_, Function::Like, [_, Expr::Literal(Value::Text(pattern))]) if pattern.len() > MAX_PATTERN_BYTES => {
                Err(listed.error(format!("a pattern has at most {MAX_PATTERN_BYTES} bytes")))
            }
            _ => Ok(Expr::Call(function, arguments)),
        }
    }
}
