//! Evaluation of a `jsonpath` over a document.
//!
//! Items are emitted one at a time, depth first, so that the items before an error are available
//! and an existence test can stop early. Lax mode unwraps an array by one level where an item is
//! expected, and treats a structural error as an empty result. Errors of SQLSTATE class 22 can be
//! suppressed; others (an unknown variable, a cancelled statement) cannot.

use std::cmp::Ordering;

use types::json::{Builder, Jsonb, JsonbRef, Value};
use types::jsonpath::{
    Accessor, Arithmetic, Comparison, JsonPath, LAST_LEVEL, Method, Node, RegexFlags,
};
use types::numeric::Numeric;
use types::{SqlError, SqlResult, sqlstate};

use super::conversions::convert;
use super::datetime_item::DatetimeItem;
use super::item::{Emit, Item};
use super::object_ids::ObjectIds;
use crate::bodies::regular_expressions::{Flags, Pattern, Syntax, compile};
use crate::context::EvalContext;

/// The result of a predicate in three-valued logic. `None` means unknown.
type Truth = Option<bool>;

/// Whether this is a data exception (SQLSTATE class 22). Such errors are suppressed by the `silent`
/// argument and inside predicates.
pub(super) fn is_suppressed(error: &SqlError) -> bool {
    error.sqlstate().starts_with("22")
}

pub(super) struct Evaluation<'a> {
    context: &'a dyn EvalContext,
    path: &'a JsonPath,
    document: &'a Jsonb,
    variables: Option<&'a Jsonb>,
    /// The PASSING clause of an SQL/JSON function, which takes the place of `variables`.
    passed: Option<&'a [(&'a str, Item<'a>)]>,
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
        document: &'a Jsonb,
        variables: Option<&'a Jsonb>,
        zones: bool,
    ) -> Evaluation<'a> {
        Evaluation {
            context,
            path,
            document,
            variables,
            passed: None,
            zones,
            object_ids: ObjectIds::new(document.view()),
        }
    }

    /// An evaluation for an SQL/JSON function.
    pub(super) fn passing(
        context: &'a dyn EvalContext,
        path: &'a JsonPath,
        document: &'a Jsonb,
        passed: &'a [(&'a str, Item<'a>)],
    ) -> Evaluation<'a> {
        Evaluation { passed: Some(passed), ..Evaluation::new(context, path, document, None, true) }
    }

    pub(super) fn all_items(&self) -> SqlResult<Vec<Item<'a>>> {
        let mut items = Vec::new();
        self.run(&mut |item| {
            items.push(item);
            Ok(true)
        })?;
        Ok(items)
    }

    pub(super) fn run(&self, emit: Emit<'_, 'a>) -> SqlResult<()> {
        self.items(&self.path.root, &self.root_scope(), emit).map(drop)
    }

    /// Whether the path finds any item.
    pub(super) fn exists(&self) -> SqlResult<bool> {
        self.has_item(&self.path.root, &self.root_scope())
    }

    fn root_scope(&self) -> Scope<'a> {
        Scope { current: Item::of(self.document.view()), last: -1, lenient: self.path.lax }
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
        match node {
            Node::Null => emit(Item::Null),
            Node::Bool(value) => emit(Item::Bool(*value)),
            Node::Number(value) => emit(Item::Number(value.clone())),
            Node::String(value) => emit(Item::String(value.as_str().into())),
            Node::Variable(name) => emit(self.variable(name)?),
            Node::Root => emit(Item::of(self.document.for_search())),
            Node::Current => emit(scope.current.clone()),
            Node::Last => emit(Item::Number(Numeric::from(scope.last))),
            Node::Path(start, accessors) => {
                self.items(start, scope, &mut |item| self.apply(item, accessors, scope, true, emit))
            }
            Node::Arithmetic(operator, left, right) => {
                emit(Item::Number(self.arithmetic(*operator, left, right, scope)?))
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
                    if !emit(Item::Number(number))? {
                        return Ok(false);
                    }
                }
                Ok(true)
            }
            predicate => {
                let truth = self.truth(predicate, scope)?;
                emit(truth.map_or(Item::Null, Item::Bool))
            }
        }
    }

    fn variable(&self, name: &str) -> SqlResult<Item<'a>> {
        let found = match (self.passed, self.variables) {
            (Some(passed), _) => passed.iter().find(|one| one.0 == name).map(|one| one.1.clone()),
            (None, Some(variables)) => variables.for_search().get(name).map(Item::of),
            // The operators `@?` and `@@` take no variables, so every variable is null.
            (None, None) => Some(Item::Null),
        };
        found.ok_or_else(|| {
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
            let mut add = |item: Item<'a>| -> SqlResult<bool> {
                list.push(item);
                Ok(true)
            };
            if self.lax() && item.is_array() { item.each_child(&mut add) } else { add(item) }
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
        if wants_element && unwrap && item.is_array() {
            return item.each_child(&mut |element| self.apply(element, steps, scope, false, emit));
        }
        let mut apply_rest = |item: Item<'a>| self.apply(item, rest, scope, true, emit);
        match step {
            Accessor::Key(key) => self.key(&item, key, rest, scope, emit),
            Accessor::AnyKey if item.is_object() => item.each_child(&mut apply_rest),
            Accessor::AnyKey => self.structural(scope, sqlstate::SQL_JSON_OBJECT_NOT_FOUND, || {
                "jsonpath wildcard member accessor can only be applied to an object".to_owned()
            }),
            Accessor::AnyElement if item.is_array() => item.each_child(&mut apply_rest),
            Accessor::AnyElement if self.lax() => apply_rest(item),
            Accessor::AnyElement => {
                self.structural(scope, sqlstate::SQL_JSON_ARRAY_NOT_FOUND, || {
                    "jsonpath wildcard array accessor can only be applied to an array".to_owned()
                })
            }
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
            Accessor::Convert(conversion, arguments) => {
                apply_rest(convert(&item, *conversion, arguments, self.context, self.zones)?)
            }
            Accessor::Datetime(template) => {
                let Item::String(text) = &item else {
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
        if !item.is_object() {
            return self.structural(scope, sqlstate::SQL_JSON_MEMBER_NOT_FOUND, || {
                "jsonpath member accessor can only be applied to an object".to_owned()
            });
        }
        match item.part(|object| object.get(key)) {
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
        if !item.is_array() && !self.lax() {
            return self.structural(scope, sqlstate::SQL_JSON_ARRAY_NOT_FOUND, || {
                "jsonpath array accessor can only be applied to an array".to_owned()
            });
        }
        // Lax mode treats any other item as an array of one element.
        let size = item.array_length().unwrap_or(1) as i64;
        let mut apply_rest = |item: Item<'a>| self.apply(item, rest, scope, true, emit);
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
            let (from, to) = (from.max(0), to.min(size - 1));
            let continues = if from > to {
                true
            } else if !item.is_array() {
                apply_rest(item.clone())?
            } else if from == to {
                item.part(|array| array.get_index(from)).map_or(Ok(true), &mut apply_rest)?
            } else {
                item.each_child_from(from as usize, (to - from + 1) as usize, &mut apply_rest)?
            };
            if !continues {
                return Ok(false);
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
        item.each_child(&mut |child| {
            let is_leaf = child.container().is_none();
            let wanted = level >= first || (first == LAST_LEVEL && last == LAST_LEVEL && is_leaf);
            if wanted && !self.apply(child.clone(), rest, scope, true, emit)? {
                return Ok(false);
            }
            Ok(level >= last || self.levels(&child, level + 1, bounds, rest, scope, emit)?)
        })
    }

    fn method(
        &self,
        method: Method,
        item: &Item<'a>,
        scope: &Scope<'a>,
    ) -> SqlResult<Vec<Item<'a>>> {
        let number = |value: Numeric| Ok(vec![Item::Number(value)]);
        match method {
            Method::Type => Ok(vec![Item::String(item.type_name().into())]),
            Method::Size => match item.array_length() {
                Some(length) => number(Numeric::from(length as i64)),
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
                let object = item.container().map(|object| (object, object.value()));
                let Some((object, Value::Object(members))) = object else {
                    return Err(error(
                        sqlstate::SQL_JSON_OBJECT_NOT_FOUND,
                        "jsonpath item method .keyvalue() can only be applied to an object",
                    ));
                };
                let id = Numeric::from(self.object_ids.of(object));
                Ok(members.map(|(key, value)| key_value(&id, key, value)).collect())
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
                    Ok(match (left, right) {
                        (Item::String(text), Item::String(prefix)) => {
                            Some(text.starts_with(&**prefix))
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
                    if let Item::Bool(value) = item {
                        truth = Some(value);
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
            None => vec![Item::Null],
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
            (Item::Null, Item::Null) => Ordering::Equal,
            (Item::Null, _) | (_, Item::Null) => return Ok(Some(operator == Comparison::NotEqual)),
            (Item::Bool(left), Item::Bool(right)) => left.cmp(right),
            (Item::Number(left), Item::Number(right)) => left.cmp(right),
            (Item::String(left), Item::String(right)) => left.as_bytes().cmp(right.as_bytes()),
            _ => return Ok(None),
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

/// The object that `.keyvalue()` returns for one member of the object `id`.
fn key_value<'a>(id: &Numeric, key: &str, value: JsonbRef<'_>) -> Item<'a> {
    let mut out = Builder::new();
    let object = out.open();
    out.key("id");
    out.number(id);
    out.key("key");
    out.string(key);
    out.key("value");
    out.copy(value);
    out.close_object(object);
    Item::Owned(out.finish())
}

fn like_regex(subject: &Item<'_>, pattern: &str, flags: RegexFlags) -> SqlResult<Truth> {
    let Item::String(text) = subject else {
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
    let (text, kind) = match item {
        Item::Number(number) => (number.to_string(), "numeric"),
        Item::String(text) => (text.to_string(), "string"),
        _ => {
            return Err(error(
                sqlstate::NON_NUMERIC_SQL_JSON_ITEM,
                "jsonpath item method .double() can only be applied to a string or numeric value",
            ));
        }
    };
    match types::io::parse_float8(&text) {
        // A JSON number is only checked for its range, and keeps all its digits.
        Ok(value) if value.is_finite() && kind == "numeric" => Numeric::parse(&text),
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
