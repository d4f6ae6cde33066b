//! The rules of `unaccent`. Most characters are replaced by their Unicode compatibility
//! decomposition without the accents. Latin letters and punctuation that do not decompose are
//! replaced by ASCII spellings.

use std::collections::HashMap;

use limits::Checked;
use types::unicode::is_alphabetic;
use unicode_normalization::char::decompose_compatible;

use crate::static_tables::StaticTable;

/// Each entry is an ASCII replacement followed by the characters that it replaces.
const SPELLINGS: &str = r#"
    AȺᴀ aᶏẚⱥ BƁƂɃʙᴃ bƀƃɓᵬᶀ CƇȻᴄꞒ cƈȼɕꞓ DÐĐƉƊƋᴅᴆ dðđƌȡɖɗᵭᶁᶑ EƐɆᴇ eɇɛᶒᶓ FƑꜰ fƒᵮᶂ GƓǤɢʛ gǥɠɡᶃ
    HĦʜⱧꞪ hħɦɧⱨ IƖƗɪ iıɨᶖ JɈᴊ jȷɉɟʝ KƘᴋⱩ kƙᶄⱪ LĿŁȽʟᴌⱠⱢ lŀłƚȴɫɬɭᶅⱡ MᴍⱮ mɱᵯᶆ NŊƝɴꞐ nŋƞȵɲɳᵰᶇꞑ
    OØᴏ oø PƤᴘⱣ pƥᵱᵽᶈ qĸʠ RɌʀⱤ rɍɼɽɾᵲᵳᶉ SⱾꜱ sȿʂᵴᶊ TŦƬƮȾᴛ tŧƫƭȶʈᵵⱦ UɄᴜ uʉᶙ VƲᴠ vʋᶌⱱ WᴡⱲ wⱳ xᶍ
    YƳɎʏ yƴɏ ZƵȤᴢⱫⱿ zƶȥɀʐʑᵶᶎⱬ AEÆᴁ aeæ OEŒɶ oeœ OIƢ oiƣ SSẞ ssß THÞ thþ dbȸ dzʣʥ hvƕ lsʪ lzʫ
    qpȹ tsʦ 'nŉ !¡ ?¿ (C)© (R)® (P)℗ Rx℞ +/-± *×⁎ /÷∕⁄ \∖ |∣ ||‖∥ -‐‑‒–—―−˗ +˖ ~˜ ^˄ˆ `ˋ :ː
    '‘’‛′ʹʻʼʽˈ "“”‟″ʺ〝〞 ,‚、､ ,,„ .。｡ <‹˂〈 >›˃〉 <<«≪《 >>»≫》 [⁅〔〘〚 ]⁆〕〙〛 0〇
    CE₠ Cr₢ Fr.₣ L.₤ Pts₧ Rs₹ TL₺
"#;

/// The ranges of Unicode code points that `unaccent` decomposes. A character in these ranges is
/// replaced by its decomposition without accents, if the result has only visible ASCII characters
/// and Greek or Cyrillic letters.
const DECOMPOSED: [(u32, u32); 18] = [
    (0x00bc, 0x024f),
    (0x0300, 0x0362),
    (0x0386, 0x03ce),
    (0x0401, 0x0401),
    (0x0451, 0x0451),
    (0x1e00, 0x1ffc),
    (0x2024, 0x2026),
    (0x203c, 0x2049),
    (0x2100, 0x211d),
    (0x2121, 0x2121),
    (0x212c, 0x213b),
    (0x2145, 0x2189),
    (0x2474, 0x24b5),
    (0x3371, 0x33dd),
    (0xfb00, 0xfb06),
    (0xfe50, 0xfe6b),
    (0xff01, 0xff5e),
    (0x1f100, 0x1f129),
];

static RULES: StaticTable<HashMap<char, String>> = StaticTable::new(|| {
    let mut rules =
        HashMap::from([('\u{ad}', "-".to_owned()), ('℃', "°C".to_owned()), ('℉', "°F".to_owned())]);
    for character in
        DECOMPOSED.into_iter().flat_map(|(first, last)| first..=last).filter_map(char::from_u32)
    {
        let mut plain = String::new();
        decompose_compatible(character, |part| match part {
            '\u{300}'..='\u{362}' => {}
            '⁄' | '∕' => plain.push('/'),
            part => plain.push(part),
        });
        let is_base = |part: char| {
            part.is_ascii_graphic() || (matches!(part, 'Α'..='я') && is_alphabetic(character))
        };
        if plain.chars().all(|part| part != character && is_base(part)) {
            rules.insert(character, plain);
        }
    }
    for entry in SPELLINGS.split_ascii_whitespace() {
        let plain = entry.trim_end_matches(|last: char| !last.is_ascii());
        rules.extend(entry[plain.len()..].chars().map(|character| (character, plain.to_owned())));
    }
    rules
});

/// Returns `text` without accents, or `None` if that would not change it.
pub(super) fn unaccented(text: &str) -> Option<String> {
    if text.is_ascii() {
        return None;
    }
    let mut plain = String::with_capacity(text.len());
    for character in text.chars().checked() {
        match if character.is_ascii() { None } else { RULES.get(&character) } {
            Some(replacement) => plain.push_str(replacement),
            None => plain.push(character),
        }
    }
    (plain != text).then_some(plain)
}
