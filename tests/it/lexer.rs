//! Flattens the token trees of Rust source into one list, without comments and without literals other
//! than strings. This is just enough to recognise paths, macros, module declarations and test code.

use proc_macro2::{Delimiter, Group, Punct, Spacing, TokenStream, TokenTree};

/// A token and the line on which it begins, counted from 1.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Token {
    pub kind: TokenKind,
    pub line: usize,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TokenKind {
    Word(String),
    /// The text of a string literal, as written between its quotes.
    Str(String),
    /// `::`
    PathSep,
    Punct(char),
}

impl Token {
    pub fn word(&self) -> Option<&str> {
        match &self.kind {
            TokenKind::Word(word) => Some(word),
            TokenKind::Str(_) | TokenKind::PathSep | TokenKind::Punct(_) => None,
        }
    }

    pub fn is(&self, punct: char) -> bool {
        self.kind == TokenKind::Punct(punct)
    }
}

/// Returns the tokens of `source`. Panics if `source` is not made of Rust's tokens.
pub fn tokens(source: &str) -> Vec<Token> {
    let mut tokens = Vec::new();
    flatten(source.parse().unwrap(), &mut tokens);
    tokens
}

fn flatten(stream: TokenStream, tokens: &mut Vec<Token>) {
    let mut trees = stream.into_iter().peekable();
    while let Some(tree) = trees.next() {
        let line = tree.span().start().line;
        let kind = match tree {
            // A doc comment arrives as the attribute `#[doc = "..."]` or `#![doc = "..."]`. Only its
            // punctuation is kept.
            TokenTree::Group(group) if is_doc_attribute(&group) => continue,
            TokenTree::Group(group) => {
                let [open, close] = match group.delimiter() {
                    Delimiter::Parenthesis | Delimiter::None => ['(', ')'],
                    Delimiter::Bracket => ['[', ']'],
                    Delimiter::Brace => ['{', '}'],
                };
                tokens.push(Token { kind: TokenKind::Punct(open), line });
                flatten(group.stream(), tokens);
                let line = group.span_close().start().line;
                tokens.push(Token { kind: TokenKind::Punct(close), line });
                continue;
            }
            TokenTree::Ident(word) => TokenKind::Word(word.to_string()),
            TokenTree::Punct(first)
                if is_colon(&first)
                    && first.spacing() == Spacing::Joint
                    && trees
                        .next_if(|next| matches!(next, TokenTree::Punct(it) if is_colon(it)))
                        .is_some() =>
            {
                TokenKind::PathSep
            }
            TokenTree::Punct(punct) => TokenKind::Punct(punct.as_char()),
            TokenTree::Literal(literal) => {
                let text = literal.to_string();
                match text.split_once('"').and_then(|(_, rest)| rest.rsplit_once('"')) {
                    Some((quoted, _)) => TokenKind::Str(quoted.to_owned()),
                    None => continue,
                }
            }
        };
        tokens.push(Token { kind, line });
    }
}

fn is_colon(punct: &Punct) -> bool {
    punct.as_char() == ':'
}

fn is_doc_attribute(group: &Group) -> bool {
    let first = group.stream().into_iter().next();
    group.delimiter() == Delimiter::Bracket
        && matches!(first, Some(TokenTree::Ident(word)) if word == "doc")
}

/// Returns the tokens without items under `#[cfg(test)]`.
pub fn without_tests(all: &[Token]) -> Vec<Token> {
    let mut kept = Vec::new();
    let mut at = 0;
    while at < all.len() {
        if let Some(length) = test_attribute(&all[at..]) {
            at = end_of_item(all, at + length);
        } else {
            kept.push(all[at].clone());
            at += 1;
        }
    }
    kept
}

/// Returns the length of a `#[cfg(test)]` or `#[cfg(all(test, ...))]` at the start of `tokens`.
fn test_attribute(tokens: &[Token]) -> Option<usize> {
    if !tokens.first()?.is('#') {
        return None;
    }
    let length = tokens.iter().position(|token| token.is(']'))? + 1;
    let [_, open, cfg, _, words @ ..] = &tokens[..length] else { return None };
    let is_cfg = open.is('[') && cfg.word() == Some("cfg");
    let mut words = words.iter().filter_map(Token::word);
    let needs_test = words.find(|word| *word != "all") == Some("test");
    (is_cfg && needs_test).then_some(length)
}

/// Returns the position after the item that begins at `at`. An item ends with `}` or `;`.
fn end_of_item(tokens: &[Token], at: usize) -> usize {
    let mut depth = 0_usize;
    for (offset, token) in tokens[at..].iter().enumerate() {
        match token.kind {
            TokenKind::Punct('{' | '(' | '[') => depth += 1,
            TokenKind::Punct('}' | ')' | ']') => {
                depth = depth.saturating_sub(1);
                if depth == 0 && token.is('}') {
                    return at + offset + 1;
                }
            }
            TokenKind::Punct(';') if depth == 0 => return at + offset + 1,
            TokenKind::Punct(_) | TokenKind::Word(_) | TokenKind::Str(_) | TokenKind::PathSep => {}
        }
    }
    tokens.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn format(source: &str) -> String {
        let word = |token: &Token| match &token.kind {
            TokenKind::Word(word) => word.clone(),
            TokenKind::Str(text) => format!("{text:?}"),
            TokenKind::PathSep => "::".to_owned(),
            TokenKind::Punct(punct) => punct.to_string(),
        };
        tokens(source).iter().map(word).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn skips_comments_and_preserves_strings() {
        let table = [
            ("a::b // c::d", "a :: b"),
            ("/// a::b\nc: ::d", "# c : :: d"),
            (r#"x("// no \" comment")"#, r#"x ( "// no \\\" comment" )"#),
            (r##"r#"a "b" c"# d"##, r#""a \"b\" c" d"#),
            ("'\"' 'a' '\\'' b<'a>", "b < ' a >"),
            ("b\"x\" br\"y\" bread", "\"x\" \"y\" bread"),
        ];
        for (source, expected) in table {
            assert_eq!(format(source), expected, "{source}");
        }
    }

    #[test]
    fn strips_test_items() {
        let source = "a\n#[cfg(test)]\nmod tests {\n  b { c }\n}\nd\n#[cfg(test)]\nmod t;\ne\n\
            #[cfg(all(test, not(sim)))]\nmod f { g }\n#[cfg(not(test))]\nh";
        let kept = without_tests(&tokens(source));
        let words: Vec<_> = kept.iter().filter_map(Token::word).collect();
        assert_eq!(words, ["a", "d", "e", "cfg", "not", "test", "h"]);
    }
}
