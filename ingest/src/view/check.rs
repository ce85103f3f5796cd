//! Finds expressions that are well formed, but work for no record.

use rookery_base::clock::UnixMillis;

use super::compare::{Operand, equal, order};
use super::expr::{Expr, Function, Meta};
use super::times::{TimeFormat, Times};
use super::{Column, Type, Value};

/// Any time of these years.
const ARRIVAL: UnixMillis = UnixMillis(1_800_000_000_000);

/// Checks that `expr` can have the type `to`.
pub fn conversion(expr: &Expr, to: Type, format: &TimeFormat) -> Result<(), String> {
    // A topic may be a number.
    let Some((value, what)) = example(expr).filter(|_| !matches!(expr, Expr::Meta(Meta::Topic))) else { return Ok(()) };
    value.cast(to, Times { format, arrival: ARRIVAL }).map(drop).map_err(|error| match expr {
        Expr::Literal(_) => error,
        _ => format!("{what} is no {}, so every record would be a dead letter", to.name()),
    })
}

/// Checks the types of the arguments of a function.
pub fn call(function: Function, arguments: &[Expr], format: &TimeFormat) -> Result<(), String> {
    match (function, arguments) {
        (
            Function::Equal(_) | Function::Compare(_),
            [Expr::Literal(Value::Null), _] | [_, Expr::Literal(Value::Null)],
        ) => Err("a comparison with null is never true: use is_null".to_owned()),
        (Function::Like | Function::Equal(_), [Expr::Meta(Meta::Topic), Expr::Literal(Value::Text(text))])
            if text.contains(['+', '#']) =>
        {
            Err("no topic has + or #: use like, in which % stands for any characters".to_owned())
        }
        (Function::Equal(_) | Function::Compare(_), [a, b]) => {
            let Some(((a, first), (b, second))) = example(a).zip(example(b)) else { return Ok(()) };
            let ([a, b], times) =
                ([a, b].map(|value| Operand { value, is_field: false }), Times { format, arrival: ARRIVAL });
            let compared = match function {
                Function::Equal(_) => equal(&a, &b, times).map(drop),
                _ => order(&a.value, &b.value, times).map(drop),
            };
            compared.map_err(|_| {
                format!("{first} cannot be compared with {second}, so every record would be a dead letter")
            })
        }
        (Function::And | Function::Or | Function::Not, _) => {
            arguments.iter().try_for_each(|it| conversion(it, Type::Boolean, format))
        }
        (Function::Date, [time]) => conversion(time, Type::Date, format),
        (Function::SplitPart, [.., Expr::Literal(Value::Integer(0))]) => Err("parts are counted from 1".to_owned()),
        (Function::SplitPart, [.., n]) => conversion(n, Type::Bigint, format),
        _ => Ok(()),
    }
}

/// Whether the rows of one segment may have many different values in `column`.
pub fn has_many_values(column: &Column) -> bool {
    let has_few =
        example(&column.expr).is_some() && !matches!(column.expr, Expr::Meta(Meta::Topic | Meta::Time | Meta::Index));
    !has_few && !matches!(column.kind, Type::Date | Type::Boolean)
}

/// A value that converts as all values of `expr` do, and what to call them. `None`: that depends on the record.
fn example(expr: &Expr) -> Option<(Value<'static>, String)> {
    let (value, what) = match expr {
        Expr::Literal(value) => return Some((value.clone(), value.shown())),
        Expr::Meta(Meta::Topic) => (Value::Text("a/b".into()), "a topic"),
        Expr::Meta(Meta::Time) => (Value::Millis(ARRIVAL.0 as i64), "timestamp_ms"),
        Expr::Meta(Meta::Format) => (Value::Integer(0), "the format (0 or 3)"),
        Expr::Meta(Meta::Index) => (Value::Integer(0), "an index"),
        Expr::Call(Function::Date, _) => (Value::Date(0), "a date"),
        Expr::Path(_) | Expr::Item(_) | Expr::Meta(Meta::Payload) => return None,
        Expr::Call(Function::Coalesce | Function::Lower | Function::Upper | Function::SplitPart, _) => return None,
        Expr::Call(..) => (Value::Boolean(true), "a boolean"),
    };
    Some((value, what.to_owned()))
}
