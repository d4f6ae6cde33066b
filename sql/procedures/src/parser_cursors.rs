//! The grammar of cursors: their declarations, OPEN, FETCH, MOVE and loops over them.

use std::sync::Arc;

use types::sqlstate;

use crate::parser::{Parse, Parser};
use crate::tree::{Cursor, CursorArguments, Declaration, Direction, Kind, Opened, Source, Step};

/// Items of GET DIAGNOSTICS, and of GET STACKED DIAGNOSTICS.
const CURRENT_ITEMS: [&str; 3] = ["row_count", "pg_context", "pg_routine_oid"];
const STACKED_ITEMS: [&str; 10] = [
    "returned_sqlstate",
    "message_text",
    "pg_exception_detail",
    "pg_exception_hint",
    "pg_exception_context",
    "column_name",
    "constraint_name",
    "pg_datatype_name",
    "table_name",
    "schema_name",
];

impl Parser<'_> {
    /// Parses an optional `SCROLL` or `NO SCROLL`. Returns false only for `NO SCROLL`.
    fn scrolls(&mut self) -> Parse<bool> {
        if self.accept("no") {
            self.expect("scroll")?;
            return Ok(false);
        }
        self.accept("scroll");
        Ok(true)
    }

    /// Parses the rest of `name [NO SCROLL] CURSOR [(parameters)] FOR query`, after the name.
    pub(crate) fn cursor_declaration(&mut self, name: String, line: u32) -> Parse<Declaration> {
        let scrolls = self.scrolls()?;
        self.expect("cursor")?;
        let mut parameters = Vec::new();
        if self.accept("(") {
            loop {
                let parameter = self.name()?;
                parameters.push((parameter, self.until(&[",", ")", "default", ":=", "="])?));
                if !self.accept(",") {
                    break;
                }
            }
            self.expect(")")?;
        }
        if !self.accept("is") {
            self.expect("for")?;
        }
        let query = self.until(&[";"])?;
        self.expect(";")?;
        let cursor = Arc::new(Cursor { name: name.clone(), scrolls, parameters, query });
        self.cursors.push(Arc::clone(&cursor));
        Ok(Declaration {
            name,
            type_name: "refcursor".to_owned(),
            line,
            cursor: Some(cursor),
            ..Declaration::default()
        })
    }

    /// Parses a variable name or `$n`, as it appears after ALIAS FOR.
    pub(crate) fn alias(&mut self) -> Parse<String> {
        if self.accept("$") {
            return Ok(format!("${}", self.number()?));
        }
        self.name()
    }

    pub(crate) fn number(&mut self) -> Parse<usize> {
        let number = self.peek(0).parse().map_err(|_| self.unexpected())?;
        self.at += 1;
        Ok(number)
    }

    fn cursor_arguments(&mut self, name: &str) -> Parse<CursorArguments> {
        let mut arguments = Vec::new();
        let cursor = self.cursors.iter().rfind(|known| known.name == name).cloned();
        let takes = cursor.as_ref().map(|cursor| !cursor.parameters.is_empty());
        match (takes, self.peek(0) == "(") {
            (Some(true), false) => {
                return Err(self.error(format!("cursor \"{name}\" has arguments")));
            }
            (Some(false), true) => {
                return Err(self.error(format!("cursor \"{name}\" has no arguments")));
            }
            _ => {}
        }
        if !self.accept("(") {
            return Ok(arguments);
        }
        loop {
            let named =
                self.tokens.get(self.at).is_some_and(|token| token.name) && self.peek(1) == ":=";
            let mut name = None;
            if named {
                name = Some(self.name()?);
                self.expect(":=")?;
            }
            arguments.push((name, self.expression(&[",", ")"])?));
            if !self.accept(",") {
                break;
            }
        }
        if let Some(cursor) = cursor.filter(|_| self.names.is_some()) {
            cursor.ordered(&arguments).map_err(|message| self.error(message))?;
        }
        self.expect(")")?;
        Ok(arguments)
    }

    pub(crate) fn for_cursor(&mut self, label: Option<String>, variable: String) -> Parse<Kind> {
        let cursor = self.name()?;
        let arguments = self.cursor_arguments(&cursor)?;
        self.expect("loop")?;
        let body = self.loop_body_with(&variable)?;
        Ok(Kind::ForCursor { label, variable, cursor, arguments, body })
    }

    pub(crate) fn open_statement(&mut self) -> Parse<Kind> {
        let cursor = self.target()?;
        if matches!(self.peek(0), ";" | "(") {
            let what = Opened::Bound(self.cursor_arguments(&cursor.join("."))?);
            return Ok(Kind::Open { cursor, what });
        }
        let scrolls = self.scrolls()?;
        self.expect("for")?;
        let source = match self.accept("execute") {
            true => Source::Dynamic(self.dynamic(&[";"])?),
            false => Source::Sql(self.query()?),
        };
        Ok(Kind::Open { cursor, what: Opened::Query { source, scrolls } })
    }

    /// Parses the direction of FETCH or MOVE, up to the cursor's name. FETCH may return only one
    /// row.
    fn step(&mut self, is_move: bool) -> Parse<Step> {
        let many = |parser: &Parser<'_>| {
            let message = "FETCH statement cannot return multiple rows";
            parser.failure(sqlstate::FEATURE_NOT_SUPPORTED, message)
        };
        let plain = |direction| Step { direction, count: None };
        // If the next word is the cursor's name, the direction was omitted.
        if self.tokens.get(self.at).is_some_and(|token| token.name)
            && matches!(self.peek(1), ";" | "into")
        {
            return Ok(plain(Direction::Forward(1)));
        }
        let fixed = [
            ("next", Direction::Forward(1)),
            ("prior", Direction::Backward(1)),
            ("first", Direction::Absolute(1)),
            ("last", Direction::Absolute(-1)),
        ];
        if let Some((_, direction)) = fixed.iter().find(|(word, _)| self.accept(word)) {
            self.from();
            return Ok(plain(*direction));
        }
        if self.accept("absolute") || self.accept("relative") {
            let is_absolute = self.peek_behind() == "absolute";
            let count = Some(self.expression(&["from", "in"])?);
            self.from();
            let direction =
                if is_absolute { Direction::Absolute(0) } else { Direction::Relative(0) };
            return Ok(Step { direction, count });
        }
        let backward = self.accept("backward");
        let worded = backward || self.accept("forward");
        let way = |steps| {
            if backward { Direction::Backward(steps) } else { Direction::Forward(steps) }
        };
        let step = if self.accept("all") {
            plain(way(i64::MAX))
        } else if matches!(self.peek(0), "from" | "in")
            || (worded && matches!(self.peek(1), ";" | "into"))
        {
            plain(way(1))
        } else {
            Step { direction: way(0), count: Some(self.expression(&["from", "in"])?) }
        };
        self.from();
        if !is_move && step != plain(way(1)) {
            return Err(many(self));
        }
        Ok(step)
    }

    fn peek_behind(&self) -> &str {
        self.at.checked_sub(1).map_or("", |before| self.tokens[before].text.as_str())
    }

    fn from(&mut self) {
        let _ = self.accept("from") || self.accept("in");
    }

    pub(crate) fn fetch_statement(&mut self, is_move: bool) -> Parse<Kind> {
        let step = self.step(is_move)?;
        let cursor = self.target()?;
        let mut into = None;
        if !is_move {
            self.expect("into")?;
            into = Some(self.targets()?);
        }
        Ok(Kind::Fetch { cursor, step, into })
    }

    /// Checks that an item is valid for GET CURRENT or GET STACKED DIAGNOSTICS.
    pub(crate) fn check_item(&self, stacked: bool, item: &str) -> Parse<()> {
        let (own, others, word): (&[&str], &[&str], _) = match stacked {
            true => (&STACKED_ITEMS, &CURRENT_ITEMS, "STACKED"),
            false => (&CURRENT_ITEMS, &STACKED_ITEMS, "CURRENT"),
        };
        if own.contains(&item) {
            return Ok(());
        }
        Err(self.error(if others.contains(&item) {
            format!(
                "diagnostics item {} is not allowed in GET {word} DIAGNOSTICS",
                item.to_uppercase()
            )
        } else {
            format!("unrecognized GET DIAGNOSTICS item at or near \"{item}\"")
        }))
    }
}
