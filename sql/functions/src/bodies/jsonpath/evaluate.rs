//! Evaluation of a `jsonpath` over a document.
//!
//! Items are emitted one at a time, depth first, so that the items before an error are available
//! and an existence test can stop early. Lax mode unwraps an array by one level where an item is
//! expected, and treats a structural error as an empty result. Errors of SQLSTATE class 22 can be
//! suppressed; others (an unknown variable, a cancelled statement) cannot.

use std::cmp::Ordering;

use types::json::Json;
use types::jsonpath::{
    Accessor, Arithmetic, Comparison, JsonPath, LAST_LEVEL, Method, Node, RegexFlags,
};
use types::numeric::Numeric;
use types::{SqlError, SqlResult, sqlstate};

use super::datetime_item::DatetimeItem;
use super::object_ids::ObjectIds;
use crate::bodies::regular_expressions::{Flags, Pattern, Syntax, compile};
use crate::context::EvalContext;

/// One result item of a path expression.
#[derive(Clone, Debug)]
pub(super) enum Item<'a> {
    Borrowed(&'a Json),
    Owned(Json),
    Datetime(DatetimeItem),
}

impl Item<'_> {
    pub(super) fn into_json(self) -> Json {
        match self {
            Item::Borrowed(value) => value.clone(),
            Item::Owned(value) => value,
            Item::Datetime(datetime) => Json::String(datetime.to_string()),
        }
    }

    fn json(&self) -> Option<&Json> {
        match self {
            Item::Borrowed(value) => Some(value),
            Item::Owned(value) => Some(value),
            Item::Datetime(_) => None,
        }
    }

    fn number(&self) -> Option<&Numeric> {
        match self.json() {
            Some(Json::Number(number)) => Some(number),
            _ => None,
        }
    }

    fn type_name(&self) -> &'static str {
        match self {
            Item::Datetime(datetime) => datetime.type_name(),
            other => other.json().map_or("null", Json::type_name),
        }
    }
}

/// The result of a predicate in three-valued logic. `None` means unknown.
type Truth = Option<bool>;
/// A callback that receives each item that a jsonpath expression yields. It returns `false` to stop
/// the evaluation.
type Emit<'e, 'a> = &'e mut dyn FnMut(Item<'a>) -> SqlResult<bool>;

/// Whether this is a data exception (SQLSTATE class 22). Such errors are suppressed by the `silent`
/// argument and inside predicates.
pub(super) fn is_suppressed(error: &SqlError) -> bool {
    error.sqlstate().starts_with("22")
}

pub(super) struct Evaluation<'a> {
    context: &'a dyn EvalContext,
    path: &'a JsonPath,
    document: &'a Json,
    variables: Option<&'a Json>,
    /// Whether dates and times with a time zone may be compared with those without one. The
    /// session's time zone is used for the conversion.
    zones: bool,
    object_ids: ObjectIds<'a>,
}

/// The evaluation context at one point of a path: the values of `@` and `last`, and whether
/// structural errors are ignored (`lenient`).
#[derive(Clone)]
struct Scope<'a> {
    current: Item<'a>,
    last: i64,
    lenient: bool,
}

fn error(state: &'static str, message: impl Into<String>) -> SqlError {
    SqlError::new(state, message)
}

impl<'a> Evaluation<'a> {
    pub(super) fn new(
        context: &'a dyn EvalContext,
        path: &'a JsonPath,
        document: &'a Json,
        variables: Option<&'a Json>,
        zones: bool,
    ) -> Evaluation<'a> {
        Evaluation {
            context,
            path,
            document,
            variables,
            zones,
            object_ids: ObjectIds::new(document),
        }
    }

    pub(super) fn run(&self, emit: Emit<'_, 'a>) -> SqlResult<()> {
        self.items(&self.path.root, &self.root_scope(), emit).map(drop)
    }

    /// Whether the path finds any item.
    pub(super) fn exists(&self) -> SqlResult<bool> {
        self.has_item(&self.path.root, &self.root_scope())
    }

    fn root_scope(&self) -> Scope<'a> {
        Scope { current: Item::Borrowed(self.document), last: -1, lenient: self.path.lax }
    }

    /// Whether `node` yields any item. Strict mode keeps evaluating after the first item, so that
    /// it reports later errors. In lax mode, unary `+` and `-` skip non-numeric items.
    fn has_item(&self, node: &'a Node, scope: &Scope<'a>) -> SqlResult<bool> {
        if self.lax()
            && let Node::Plus(inner) | Node::Minus(inner) = node
        {
            return Ok(self.unwrapped(inner, scope)?.iter().any(|item| item.number().is_some()));
        }
        let mut found = false;
        self.items(node, scope, &mut |_| {
            found = true;
            Ok(!self.lax())
        })?;
        Ok(found)
    }

    fn lax(&self) -> bool {
        self.path.lax
    }

    /// Evaluates a jsonpath expression and passes each resulting item to `emit`. A predicate yields
    /// one item: true, false or null.
    fn items(&self, node: &'a Node, scope: &Scope<'a>, emit: Emit<'_, 'a>) -> SqlResult<bool> {
        limits::check();
        self.context.check_interrupts()?;
        let owned = |value: Json| Item::Owned(value);
        match node {
            Node::Null => emit(owned(Json::Null)),
            Node::Bool(value) => emit(owned(Json::Bool(*value))),
            Node::Number(value) => emit(owned(Json::Number(value.clone()))),
            Node::String(value) => emit(owned(Json::String(value.clone()))),
            Node::Variable(name) => emit(Item::Borrowed(self.variable(name)?)),
            Node::Root => emit(Item::Borrowed(self.document)),
            Node::Current => emit(scope.current.clone()),
            Node::Last => emit(owned(Json::Number(Numeric::from(scope.last)))),
            Node::Path(start, accessors) => {
                self.items(start, scope, &mut |item| self.apply(item, accessors, scope, true, emit))
            }
            Node::Arithmetic(operator, left, right) => {
                emit(owned(Json::Number(self.arithmetic(*operator, left, right, scope)?)))
            }
            Node::Plus(inner) | Node::Minus(inner) => {
                let negate = matches!(node, Node::Minus(_));
                for item in self.unwrapped(inner, scope)? {
                    let Some(number) = item.number() else {
                        return Err(error(
                            sqlstate::SQL_JSON_NUMBER_NOT_FOUND,
                            format!(
                                "operand of unary jsonpath operator {} is not a numeric value",
                                if negate { "-" } else { "+" }
                            ),
                        ));
                    };
                    let number = if negate { number.neg() } else { number.clone() };
                    if !emit(owned(Json::Number(number)))? {
                        return Ok(false);
                    }
                }
                Ok(true)
            }
            predicate => {
                let truth = self.truth(predicate, scope)?;
                emit(owned(truth.map_or(Json::Null, Json::Bool)))
            }
        }
    }

    fn variable(&self, name: &str) -> SqlResult<&'a Json> {
        // The operators `@?` and `@@` take no variables, so every variable is null.
        let Some(variables) = self.variables else { return Ok(&Json::Null) };
        variables.get(name).ok_or_else(|| {
            error(
                sqlstate::UNDEFINED_OBJECT,
                format!("could not find jsonpath variable \"{name}\""),
            )
        })
    }

    /// Returns all items that `node` yields. In lax mode, an array is replaced by its elements, one
    /// level deep.
    fn unwrapped(&self, node: &'a Node, scope: &Scope<'a>) -> SqlResult<Vec<Item<'a>>> {
        let mut list = Vec::new();
        self.items(node, scope, &mut |item| {
            match elements(&item) {
                Some(inside) if self.lax() => list.extend(inside),
                _ => list.push(item),
            }
            Ok(true)
        })?;
        Ok(list)
    }

    fn arithmetic(
        &self,
        operator: Arithmetic,
        left: &'a Node,
        right: &'a Node,
        scope: &Scope<'a>,
    ) -> SqlResult<Numeric> {
        let operand = |node, side: &str| {
            let items = self.unwrapped(node, scope)?;
            match items.as_slice() {
                [only] => only.number().cloned(),
                _ => None,
            }
            .ok_or_else(|| {
                error(
                    sqlstate::SINGLETON_SQL_JSON_ITEM_REQUIRED,
                    format!(
                        "{side} operand of jsonpath operator {} is not a single numeric value",
                        operator.symbol()
                    ),
                )
            })
        };
        let left = operand(left, "left")?;
        let right = operand(right, "right")?;
        match operator {
            Arithmetic::Add => left.add(&right),
            Arithmetic::Subtract => left.sub(&right),
            Arithmetic::Multiply => left.mul(&right),
            Arithmetic::Divide => left.div(&right),
            Arithmetic::Modulo => left.rem(&right),
        }
    }

    /// Applies the remaining accessors of a jsonpath, `steps`, to an item. If `unwrap` is set and
    /// the item is an array, lax mode may apply them to each element instead.
    fn apply(
        &self,
        item: Item<'a>,
        steps: &'a [Accessor],
        scope: &Scope<'a>,
        unwrap: bool,
        emit: Emit<'_, 'a>,
    ) -> SqlResult<bool> {
        limits::check();
        let Some((step, rest)) = steps.split_first() else {
            return emit(item);
        };
        self.context.check_interrupts()?;
        let unwrap = unwrap && self.lax();
        let wants_element = !matches!(
            step,
            Accessor::AnyElement
                | Accessor::Elements(_)
                | Accessor::Levels(..)
                | Accessor::Method(Method::Type | Method::Size)
        );
        if wants_element
            && unwrap
            && let Some(inside) = elements(&item)
        {
            for element in inside {
                if !self.apply(element, steps, scope, false, emit)? {
                    return Ok(false);
                }
            }
            return Ok(true);
        }
        match step {
            Accessor::Key(key) => self.key(&item, key, rest, scope, emit),
            Accessor::AnyKey => match members(&item) {
                Some(values) => self.apply_all(values, rest, scope, emit),
                None => self.structural(scope, sqlstate::SQL_JSON_OBJECT_NOT_FOUND, || {
                    "jsonpath wildcard member accessor can only be applied to an object".to_owned()
                }),
            },
            Accessor::AnyElement => match elements(&item) {
                Some(inside) => self.apply_all(inside, rest, scope, emit),
                None if self.lax() => self.apply(item, rest, scope, true, emit),
                None => self.structural(scope, sqlstate::SQL_JSON_ARRAY_NOT_FOUND, || {
                    "jsonpath wildcard array accessor can only be applied to an array".to_owned()
                }),
            },
            Accessor::Elements(subscripts) => self.subscripts(item, subscripts, rest, scope, emit),
            Accessor::Levels(first, last) => {
                let lenient = Scope { lenient: true, ..scope.clone() };
                if *first == 0 && !self.apply(item.clone(), rest, &lenient, true, emit)? {
                    return Ok(false);
                }
                self.levels(&item, 1, (*first, *last), rest, &lenient, emit)
            }
            Accessor::Filter(condition) => {
                let inner = Scope { current: item.clone(), ..scope.clone() };
                if self.truth_or_unknown(condition, &inner)? == Some(true) {
                    self.apply(item, rest, scope, true, emit)
                } else {
                    Ok(true)
                }
            }
            Accessor::Method(method) => {
                for owned in self.method(*method, &item, scope)? {
                    if !self.apply(owned, rest, scope, true, emit)? {
                        return Ok(false);
                    }
                }
                Ok(true)
            }
            Accessor::Datetime(template) => {
                let Some(Json::String(text)) = item.json() else {
                    return Err(error(
                        sqlstate::INVALID_ARGUMENT_FOR_SQL_JSON_DATETIME_FUNCTION,
                        "jsonpath item method .datetime() can only be applied to a string",
                    ));
                };
                let datetime = DatetimeItem::read(text, template.as_deref())?;
                self.apply(Item::Datetime(datetime), rest, scope, true, emit)
            }
        }
    }

    fn apply_all(
        &self,
        items: Vec<Item<'a>>,
        rest: &'a [Accessor],
        scope: &Scope<'a>,
        emit: Emit<'_, 'a>,
    ) -> SqlResult<bool> {
        for item in items {
            if !self.apply(item, rest, scope, true, emit)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Handles a jsonpath structural error, such as a missing key. If `scope.lenient` is set, the
    /// error is ignored and no item is produced. Otherwise the error is returned.
    fn structural(
        &self,
        scope: &Scope<'a>,
        state: &'static str,
        message: impl FnOnce() -> String,
    ) -> SqlResult<bool> {
        if scope.lenient { Ok(true) } else { Err(error(state, message())) }
    }

    fn key(
        &self,
        item: &Item<'a>,
        key: &str,
        rest: &'a [Accessor],
        scope: &Scope<'a>,
        emit: Emit<'_, 'a>,
    ) -> SqlResult<bool> {
        let found = match item {
            Item::Borrowed(value @ Json::Object(_)) => value.get(key).map(Item::Borrowed),
            Item::Owned(value @ Json::Object(_)) => value.get(key).cloned().map(Item::Owned),
            _ => {
                return self.structural(scope, sqlstate::SQL_JSON_MEMBER_NOT_FOUND, || {
                    "jsonpath member accessor can only be applied to an object".to_owned()
                });
            }
        };
        match found {
            Some(found) => self.apply(found, rest, scope, true, emit),
            None => self.structural(scope, sqlstate::SQL_JSON_MEMBER_NOT_FOUND, || {
                format!("JSON object does not contain key \"{key}\"")
            }),
        }
    }

    fn subscript(&self, node: &'a Node, scope: &Scope<'a>) -> SqlResult<i64> {
        let mut items = Vec::new();
        self.items(node, scope, &mut |item| {
            items.push(item);
            Ok(true)
        })?;
        let number = match items.as_slice() {
            [only] => only.number(),
            _ => None,
        };
        let number = number.ok_or_else(|| {
            error(
                sqlstate::INVALID_SQL_JSON_SUBSCRIPT,
                "jsonpath array subscript is not a single numeric value",
            )
        })?;
        number.trunc(0).to_i32().map(i64::from).map_err(|_| {
            error(
                sqlstate::INVALID_SQL_JSON_SUBSCRIPT,
                "jsonpath array subscript is out of integer range",
            )
        })
    }

    fn subscripts(
        &self,
        item: Item<'a>,
        subscripts: &'a [(Node, Option<Node>)],
        rest: &'a [Accessor],
        scope: &Scope<'a>,
        emit: Emit<'_, 'a>,
    ) -> SqlResult<bool> {
        let list = match elements(&item) {
            Some(list) => list,
            None if self.lax() => vec![item],
            None => {
                return self.structural(scope, sqlstate::SQL_JSON_ARRAY_NOT_FOUND, || {
                    "jsonpath array accessor can only be applied to an array".to_owned()
                });
            }
        };
        let size = list.len() as i64;
        let inner = Scope { last: size - 1, ..scope.clone() };
        for (from, to) in subscripts {
            let from = self.subscript(from, &inner)?;
            let to = match to {
                Some(to) => self.subscript(to, &inner)?,
                None => from,
            };
            if !scope.lenient && (from < 0 || from > to || to >= size) {
                return Err(error(
                    sqlstate::INVALID_SQL_JSON_SUBSCRIPT,
                    "jsonpath array subscript is out of bounds",
                ));
            }
            for index in from.max(0)..=to.min(size - 1) {
                limits::check();
                let element = list[index as usize].clone();
                if !self.apply(element, rest, scope, true, emit)? {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    fn levels(
        &self,
        item: &Item<'a>,
        level: u32,
        bounds: (u32, u32),
        rest: &'a [Accessor],
        scope: &Scope<'a>,
        emit: Emit<'_, 'a>,
    ) -> SqlResult<bool> {
        limits::check();
        let (first, last) = bounds;
        if level > last {
            return Ok(true);
        }
        let Some(children) = elements(item).or_else(|| members(item)) else {
            return Ok(true);
        };
        for child in children {
            let is_leaf = !matches!(child.json(), Some(Json::Array(_) | Json::Object(_)));
            let wanted = level >= first || (first == LAST_LEVEL && last == LAST_LEVEL && is_leaf);
            if wanted && !self.apply(child.clone(), rest, scope, true, emit)? {
                return Ok(false);
            }
            if level < last
                && !is_leaf
                && !self.levels(&child, level + 1, bounds, rest, scope, emit)?
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn method(
        &self,
        method: Method,
        item: &Item<'a>,
        scope: &Scope<'a>,
    ) -> SqlResult<Vec<Item<'a>>> {
        let number = |value: Numeric| Ok(vec![Item::Owned(Json::Number(value))]);
        match method {
            Method::Type => Ok(vec![Item::Owned(Json::String(item.type_name().to_owned()))]),
            Method::Size => match item.json() {
                Some(Json::Array(list)) => number(Numeric::from(list.len() as i64)),
                _ if self.lax() => number(Numeric::from(1_i64)),
                _ if scope.lenient => Ok(Vec::new()),
                _ => Err(error(
                    sqlstate::SQL_JSON_ARRAY_NOT_FOUND,
                    "jsonpath item method .size() can only be applied to an array",
                )),
            },
            Method::Abs | Method::Floor | Method::Ceiling => {
                let Some(value) = item.number() else {
                    return Err(error(
                        sqlstate::NON_NUMERIC_SQL_JSON_ITEM,
                        format!(
                            "jsonpath item method .{}() can only be applied to a numeric value",
                            method.name()
                        ),
                    ));
                };
                number(match method {
                    Method::Abs => value.abs(),
                    Method::Floor => value.floor(),
                    _ => value.ceil(),
                })
            }
            Method::Double => number(double(item)?),
            Method::KeyValue => {
                let Some(object @ Json::Object(pairs)) = item.json() else {
                    return Err(error(
                        sqlstate::SQL_JSON_OBJECT_NOT_FOUND,
                        "jsonpath item method .keyvalue() can only be applied to an object",
                    ));
                };
                let id = self.object_ids.of(object);
                Ok(pairs
                    .iter()
                    .map(|(key, value)| {
                        Item::Owned(Json::object(vec![
                            ("id".to_owned(), Json::Number(Numeric::from(id))),
                            ("key".to_owned(), Json::String(key.clone())),
                            ("value".to_owned(), value.clone()),
                        ]))
                    })
                    .collect())
            }
        }
    }

    /// Evaluates a jsonpath predicate. If it raises an error of a kind that jsonpath suppresses,
    /// returns `None`, which means unknown.
    fn truth_or_unknown(&self, node: &'a Node, scope: &Scope<'a>) -> SqlResult<Truth> {
        match self.truth(node, scope) {
            Err(error) if is_suppressed(&error) => Ok(None),
            other => other,
        }
    }

    fn truth(&self, node: &'a Node, scope: &Scope<'a>) -> SqlResult<Truth> {
        limits::check();
        match node {
            Node::And(left, right) => match self.truth(left, scope)? {
                Some(false) => Ok(Some(false)),
                left => Ok(match (left, self.truth(right, scope)?) {
                    (_, Some(false)) => Some(false),
                    (Some(true), right) => right,
                    _ => None,
                }),
            },
            Node::Or(left, right) => match self.truth(left, scope)? {
                Some(true) => Ok(Some(true)),
                left => Ok(match (left, self.truth(right, scope)?) {
                    (_, Some(true)) => Some(true),
                    (Some(false), right) => right,
                    _ => None,
                }),
            },
            Node::Not(inner) => Ok(self.truth(inner, scope)?.map(|value| !value)),
            Node::IsUnknown(inner) => Ok(Some(self.truth(inner, scope)?.is_none())),
            Node::Exists(inner) => match self.has_item(inner, scope) {
                Err(error) if is_suppressed(&error) => Ok(None),
                found => found.map(Some),
            },
            Node::Compare(operator, left, right) => {
                self.each_pair(left, Some((right, true)), scope, &|left, right| {
                    self.compare(*operator, left, right)
                })
            }
            Node::StartsWith(left, right) => {
                self.each_pair(left, Some((right, false)), scope, &|left, right| {
                    Ok(match (left.json(), right.json()) {
                        (Some(Json::String(text)), Some(Json::String(prefix))) => {
                            Some(text.starts_with(prefix.as_str()))
                        }
                        _ => None,
                    })
                })
            }
            Node::LikeRegex { subject, pattern, flags } => {
                self.each_pair(subject, None, scope, &|subject, _| {
                    like_regex(subject, pattern, *flags)
                })
            }
            other => {
                let mut truth = None;
                self.items(other, scope, &mut |item| {
                    if let Some(Json::Bool(value)) = item.json() {
                        truth = Some(*value);
                    }
                    Ok(true)
                })?;
                Ok(truth)
            }
        }
    }

    /// Evaluates a jsonpath predicate: whether `test` holds for some item of `left` paired with
    /// some item of `right`. If an operand raises an error of a kind that jsonpath suppresses, the
    /// result is unknown.
    fn each_pair(
        &self,
        left: &'a Node,
        right: Option<(&'a Node, bool)>,
        scope: &Scope<'a>,
        test: &dyn Fn(&Item<'a>, &Item<'a>) -> SqlResult<Truth>,
    ) -> SqlResult<Truth> {
        let suppress_errors = |result: SqlResult<Vec<Item<'a>>>| match result {
            Err(error) if is_suppressed(&error) => Ok(None),
            Err(error) => Err(error),
            Ok(items) => Ok(Some(items)),
        };
        let Some(left) = suppress_errors(self.unwrapped(left, scope))? else { return Ok(None) };
        let right = match right {
            None => vec![Item::Owned(Json::Null)],
            Some((node, true)) => match suppress_errors(self.unwrapped(node, scope))? {
                Some(items) => items,
                None => return Ok(None),
            },
            Some((node, false)) => {
                let mut items = Vec::new();
                self.items(node, scope, &mut |item| {
                    items.push(item);
                    Ok(true)
                })?;
                items
            }
        };
        let (mut found, mut unknown) = (false, false);
        for left in &left {
            for right in &right {
                limits::check();
                match test(left, right)? {
                    None if !self.lax() => return Ok(None),
                    None => unknown = true,
                    Some(true) if self.lax() => return Ok(Some(true)),
                    Some(true) => found = true,
                    Some(false) => {}
                }
            }
        }
        Ok(if found {
            Some(true)
        } else if unknown {
            None
        } else {
            Some(false)
        })
    }

    fn compare(&self, operator: Comparison, left: &Item<'a>, right: &Item<'a>) -> SqlResult<Truth> {
        let order = match (left, right) {
            (Item::Datetime(left), Item::Datetime(right)) => {
                match left.compare(right, self.context, self.zones)? {
                    Some(order) => order,
                    None => return Ok(None),
                }
            }
            (left, right) => match (left.json(), right.json()) {
                (Some(Json::Null), Some(Json::Null)) => Ordering::Equal,
                (Some(Json::Null), _) | (_, Some(Json::Null)) => {
                    return Ok(Some(operator == Comparison::NotEqual));
                }
                (Some(Json::Bool(left)), Some(Json::Bool(right))) => left.cmp(right),
                (Some(Json::Number(left)), Some(Json::Number(right))) => left.cmp(right),
                (Some(Json::String(left)), Some(Json::String(right))) => {
                    left.as_bytes().cmp(right.as_bytes())
                }
                _ => return Ok(None),
            },
        };
        Ok(Some(match operator {
            Comparison::Equal => order.is_eq(),
            Comparison::NotEqual => order.is_ne(),
            Comparison::Less => order.is_lt(),
            Comparison::LessOrEqual => order.is_le(),
            Comparison::Greater => order.is_gt(),
            Comparison::GreaterOrEqual => order.is_ge(),
        }))
    }
}

fn elements<'a>(item: &Item<'a>) -> Option<Vec<Item<'a>>> {
    match item {
        Item::Borrowed(Json::Array(list)) => Some(list.iter().map(Item::Borrowed).collect()),
        Item::Owned(Json::Array(list)) => Some(list.iter().cloned().map(Item::Owned).collect()),
        _ => None,
    }
}

fn members<'a>(item: &Item<'a>) -> Option<Vec<Item<'a>>> {
    match item {
        Item::Borrowed(Json::Object(pairs)) => {
            Some(pairs.iter().map(|(_, value)| Item::Borrowed(value)).collect())
        }
        Item::Owned(Json::Object(pairs)) => {
            Some(pairs.iter().map(|(_, value)| Item::Owned(value.clone())).collect())
        }
        _ => None,
    }
}

fn like_regex(subject: &Item<'_>, pattern: &str, flags: RegexFlags) -> SqlResult<Truth> {
    let Some(Json::String(text)) = subject.json() else {
        return Ok(None);
    };
    Ok(Some(compiled(pattern, flags)?.is_match(text)))
}

pub(super) fn compiled(pattern: &str, flags: RegexFlags) -> SqlResult<std::rc::Rc<Pattern>> {
    compile(
        pattern,
        Flags {
            ignore_case: flags.ignore_case,
            syntax: if flags.quote { Syntax::Literal } else { Syntax::Advanced },
            newline_stops: !flags.dot_all && !flags.quote,
            newline_anchors: flags.multi_line && !flags.quote,
            ..Flags::default()
        },
    )
}

fn double(item: &Item<'_>) -> SqlResult<Numeric> {
    let (text, kind) = match item.json() {
        Some(Json::Number(number)) => (number.to_string(), "numeric"),
        Some(Json::String(text)) => (text.clone(), "string"),
        _ => {
            return Err(error(
                sqlstate::NON_NUMERIC_SQL_JSON_ITEM,
                "jsonpath item method .double() can only be applied to a string or numeric value",
            ));
        }
    };
    match types::io::parse_float8(&text) {
        Ok(value) if value.is_finite() => Ok(Numeric::from_f64(value)),
        Ok(_) => Err(error(
            sqlstate::NON_NUMERIC_SQL_JSON_ITEM,
            "NaN or Infinity is not allowed for jsonpath item method .double()",
        )),
        Err(_) => Err(error(
            sqlstate::NON_NUMERIC_SQL_JSON_ITEM,
            format!(
                "{kind} argument of jsonpath item method .double() is not a valid representation \
                 of a double precision number"
            ),
        )),
    }
}
