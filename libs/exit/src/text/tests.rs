//! Tests of the decoding of settings files.

use super::*;

const MARK: char = '\u{FEFF}';

#[test]
fn byte_order_mark_utf16_and_line_ends_do_not_change_the_text() {
    let clean = "[\n\"caf\u{e9} \u{1f600}\"\n]\n";
    for line_end in ["\n", "\r\n", "\r"] {
        let unmarked = clean.replace('\n', line_end);
        let marked = format!("{MARK}{unmarked}");
        let little_endian = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big_endian = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for bytes in [unmarked.into_bytes(), marked.into_bytes(), little_endian, big_endian] {
            assert_eq!(decode(&bytes).expect("valid"), clean);
            assert_eq!(parse_json::<[String; 1]>(&bytes).expect("valid"), ["caf\u{e9} \u{1f600}"]);
        }
    }
}

#[test]
fn invalid_bytes_are_refused_or_replaced() {
    for bytes in [&b"\"caf\xe9\""[..], b"\xff\xfe1\0\n", b"\xff\xfe\0\xd8"] {
        assert!(decode(bytes).is_err(), "{bytes:?}");
        assert!(parse_json::<serde_json::Value>(bytes).is_err(), "{bytes:?}");
    }
    assert_eq!(decode_lossy(b"# caf\xe9\r\nhost"), "# caf\u{fffd}\nhost");
}
