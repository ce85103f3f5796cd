//! From the tree of a YAML file to a view.

use ring::digest;

use super::expr::{Expr, FUNCTIONS, Function, MAX_PATTERN_BYTES, METAS};
use super::yaml::{Content, Node, ViewError};
use super::{Column, Type, Value, View, json};

/// Longest name of a view or a column, bytes.
const MAX_NAME_BYTES: usize = 63;
/// Most columns in `partition_by`.
const MAX_PARTITION_COLUMNS: usize = 8;

pub fn view(root: &Node) -> Result<View, ViewError> {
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
    let (listed, mut names) = (definition.need("columns")?, Vec::new());
    let columns = columns(listed, &mut names)?;
    if columns.is_empty() {
        return Err(listed.error("a view needs at least one column"));
    }
    let transform = definition.get("transform").map(|it| it.only(&["where"])).transpose()?;
    let filter = transform.and_then(|it| it.get("where")).map(expr).transpose()?;
    let partitions = definition.get("output").map_or(Ok(Vec::new()), |output| partitions(output, &mut names))?;
    Ok(View { name: name.text()?.to_owned(), version, digest: digest_of(definition), columns, partitions, filter })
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

fn partitions(output: &Node, names: &mut Vec<String>) -> Result<Vec<Column>, ViewError> {
    output.only(&["format", "partition_by"])?;
    output.get("format").map_or(Ok(()), |format| format.one_of(&[("parquet", ())]))?;
    let Some(listed) = output.get("partition_by") else { return Ok(Vec::new()) };
    if listed.items()?.len() > MAX_PARTITION_COLUMNS {
        return Err(listed.error(format!("a view is partitioned by at most {MAX_PARTITION_COLUMNS} columns")));
    }
    columns(listed, names)
}

/// `names` has the names so far in lower case: to most readers of Parquet, the case does not matter.
fn columns(list: &Node, names: &mut Vec<String>) -> Result<Vec<Column>, ViewError> {
    let column = |node: &Node| {
        let name = node.only(&["name", "expr", "type"])?.need("name")?;
        let text = name.text()?;
        if !is_name(text, |c| c.is_ascii_alphabetic() || c == '_') {
            return Err(name.error("a column's name has 1 to 63 letters, digits and _, and begins with no digit"));
        }
        if names.contains(&text.to_ascii_lowercase()) {
            return Err(name.error(format!("the view has a column {text} already")));
        }
        names.push(text.to_ascii_lowercase());
        let kind = node.need("type")?.one_of(&Type::ALL.map(|kind| (kind.name(), kind)))?;
        Ok(Column { name: text.to_owned(), kind, expr: expr(node.need("expr")?)? })
    };
    list.items()?.iter().map(column).collect()
}

fn expr(node: &Node) -> Result<Expr, ViewError> {
    node.only(&["json_path", "meta", "lit", "fn", "args"])?;
    match ["json_path", "meta", "lit", "fn", "args"].map(|key| node.get(key)) {
        [Some(path), None, None, None, None] => json::path(path.text()?).map(Expr::Path).map_err(|why| path.error(why)),
        [None, Some(meta), None, None, None] => meta.one_of(METAS).map(Expr::Meta),
        [None, None, Some(literal), None, None] => {
            let text = literal.text()?;
            let is_quoted = matches!(literal.content, Content::Scalar { is_quoted: true, .. });
            let value = Value::unquoted(text).filter(|_| !is_quoted);
            Ok(Expr::Literal(value.unwrap_or_else(|| Value::Text(text.to_owned().into()))))
        }
        [None, None, None, Some(function), _] => call(function, node.need("args")?),
        _ => Err(node.error("an expression has exactly one of: json_path, meta, lit, fn with args")),
    }
}

fn call(name: &Node, listed: &Node) -> Result<Expr, ViewError> {
    let function = name.one_of(FUNCTIONS)?;
    let arguments = listed.items()?.iter().map(expr).collect::<Result<Vec<_>, _>>()?;
    let (name, given) = (name.text()?, arguments.len());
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
