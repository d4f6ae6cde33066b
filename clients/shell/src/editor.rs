//! Syntax highlighting and Tab completion for the line editor, built on sqlparser.
//!
//! ```text
//!   text ─> tokens ─> outline ─┬─> highlight
//!                              └─> completion <─ catalog (cached names from the server)
//! ```
//!
//! The text is usually incomplete, and may use syntax that sqlparser lacks, so it is never parsed
//! as a whole. `outline` finds the clauses and has sqlparser parse the table references in them.
//! Nothing here affects what is sent to the server: `splitter` alone decides where statements end.

mod catalog;
mod completion;
mod highlight;
mod outline;
mod tokens;

use std::sync::Arc;

use parking_lot::Mutex;
use reedline::{
    ColumnarMenu, Completer, CompletionResult, Emacs, Highlighter, KeyCode, KeyModifiers,
    MenuBuilder, Reedline, ReedlineEvent, ReedlineMenu, Span, StyledText, Suggestion,
    default_emacs_keybindings,
};

pub(crate) use self::catalog::may_change_names;
use self::catalog::{NameCache, ServerCatalog};
use crate::connection::ConnectOptions;
use crate::report::Colour;

const MENU_NAME: &str = "completion";

/// The edit buffer and the cursor as last painted. reedline gives a completer only the text before
/// the cursor, but the FROM clause of `SELECT o.| FROM orders o` comes after it.
#[derive(Clone, Default)]
pub(crate) struct PaintedLine(Arc<Mutex<(String, usize)>>);

impl PaintedLine {
    /// Returns the text after the cursor, given the text `before` the cursor. The result comes from
    /// the line as it was last painted. That line may be out of date, because the editor does not
    /// repaint between keystrokes that arrive in one batch. Such keystrokes may have moved the
    /// cursor or inserted text.
    fn after(&self, before: &str) -> String {
        let (line, cursor) = &*self.0.lock();
        line.strip_prefix(before).or(line.get(*cursor..)).unwrap_or_default().to_owned()
    }
}

struct SqlHighlighter {
    colour: Colour,
    painted: PaintedLine,
}

impl Highlighter for SqlHighlighter {
    fn highlight(&self, line: &str, cursor: usize) -> StyledText {
        *self.painted.0.lock() = (line.to_owned(), cursor);
        highlight::styled(line, self.colour)
    }
}

struct SqlCompleter {
    names: NameCache<ServerCatalog>,
    painted: PaintedLine,
}

impl Completer for SqlCompleter {
    fn complete(&mut self, line: &str, cursor: usize) -> CompletionResult {
        let Some(before) = line.get(..cursor) else { return CompletionResult::fresh(Vec::new()) };
        let found = completion::complete(before, &self.painted.after(before), &mut self.names);
        let span = Span::new(found.start, cursor);
        let suggestion = |candidate: completion::Candidate| Suggestion {
            value: candidate.text,
            span,
            append_whitespace: candidate.ends_with_space,
            ..Suggestion::default()
        };
        CompletionResult::fresh(found.candidates.into_iter().map(suggestion).collect::<Vec<_>>())
    }
}

/// Adds highlighting and the completion menu. [`with_empty_cache`] adds the completer.
pub(crate) fn configure(editor: Reedline, colour: Colour, painted: &PaintedLine) -> Reedline {
    let mut keys = default_emacs_keybindings();
    let open_or_advance = vec![ReedlineEvent::Menu(MENU_NAME.to_owned()), ReedlineEvent::MenuNext];
    keys.add_binding(KeyModifiers::NONE, KeyCode::Tab, ReedlineEvent::UntilFound(open_or_advance));
    keys.add_binding(KeyModifiers::SHIFT, KeyCode::BackTab, ReedlineEvent::MenuPrevious);
    // While the completion menu is open, reedline shows the menu's marker in place of the prompt's
    // indicator. Use a space, like the indicator, so that the prompt does not change.
    let menu = ColumnarMenu::default().with_name(MENU_NAME).with_marker(" ");
    editor
        .with_ansi_colors(colour == Colour::On)
        .with_highlighter(Box::new(SqlHighlighter { colour, painted: painted.clone() }))
        .with_menu(ReedlineMenu::EngineCompleter(Box::new(menu)))
        .with_edit_mode(Box::new(Emacs::new(keys)))
        .with_quick_completions(true)
        .with_partial_completions(true)
}

/// Installs a completer that has no names cached. Must be called inside the tokio runtime.
pub(crate) fn with_empty_cache(
    editor: Reedline,
    options: &ConnectOptions,
    search_path: Option<String>,
    painted: &PaintedLine,
) -> Reedline {
    let names = NameCache::new(ServerCatalog::new(options.clone(), search_path));
    editor.with_completer(Box::new(SqlCompleter { names, painted: painted.clone() }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tab_completion_finds_the_rest_of_the_line_after_the_cursor_moves() {
        let painted = PaintedLine::default();
        SqlHighlighter { colour: Colour::Off, painted: painted.clone() }.highlight("ab cd", 2);
        assert_eq!([painted.after("ab"), painted.after("a")], [" cd", "b cd"]);
        assert_eq!(painted.after("abx"), " cd");
    }
}
