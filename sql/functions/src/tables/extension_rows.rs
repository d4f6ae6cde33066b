//! Rows of `pg_proc`: functions of the built-in extensions. PostgreSQL assigns their OIDs at CREATE
//! EXTENSION; Quorate uses fixed ones.

use types::oid::*;

use crate::bodies::{ciphers, extensions as bodies, fuzzy};
use crate::definition::FunctionBody::*;
use crate::definition::FunctionRow;
use crate::tables::row::{I, S, STRICT, V, row};

#[rustfmt::skip]
pub(super) static ROWS: &[FunctionRow] = &[
    row(9710, "digest", &[TEXT, TEXT], BYTEA, STRICT, I, Scalar(bodies::pg_digest)),
    row(9711, "digest", &[BYTEA, TEXT], BYTEA, STRICT, I, Scalar(bodies::pg_digest)),
    row(9712, "hmac", &[TEXT, TEXT, TEXT], BYTEA, STRICT, I, Scalar(bodies::pg_hmac)),
    row(9713, "hmac", &[BYTEA, BYTEA, TEXT], BYTEA, STRICT, I, Scalar(bodies::pg_hmac)),
    row(9714, "gen_random_bytes", &[INT4], BYTEA, STRICT, V, Scalar(bodies::pg_random_bytes)),
    row(9715, "gen_salt", &[TEXT], TEXT, STRICT, V, Scalar(bodies::pg_gen_salt)),
    row(9716, "gen_salt", &[TEXT, INT4], TEXT, STRICT, V, Scalar(bodies::pg_gen_salt)),
    row(9717, "crypt", &[TEXT, TEXT], TEXT, STRICT, I, Scalar(bodies::pg_crypt)),
    row(15680, "encrypt", &[BYTEA, BYTEA, TEXT], BYTEA, STRICT, I, Scalar(ciphers::encrypt)),
    row(15681, "decrypt", &[BYTEA, BYTEA, TEXT], BYTEA, STRICT, I, Scalar(ciphers::decrypt)),
    row(15682, "encrypt_iv", &[BYTEA, BYTEA, BYTEA, TEXT], BYTEA, STRICT, I, Scalar(ciphers::encrypt)),
    row(15683, "decrypt_iv", &[BYTEA, BYTEA, BYTEA, TEXT], BYTEA, STRICT, I, Scalar(ciphers::decrypt)),
    row(15684, "pgp_sym_encrypt", &[TEXT, TEXT], BYTEA, STRICT, V, Scalar(ciphers::refuse_pgp)),
    row(15685, "pgp_sym_encrypt", &[TEXT, TEXT, TEXT], BYTEA, STRICT, V, Scalar(ciphers::refuse_pgp)),
    row(15686, "pgp_sym_encrypt_bytea", &[BYTEA, TEXT], BYTEA, STRICT, V, Scalar(ciphers::refuse_pgp)),
    row(15687, "pgp_sym_encrypt_bytea", &[BYTEA, TEXT, TEXT], BYTEA, STRICT, V, Scalar(ciphers::refuse_pgp)),
    row(15688, "pgp_sym_decrypt", &[BYTEA, TEXT], TEXT, STRICT, I, Scalar(ciphers::refuse_pgp)),
    row(15689, "pgp_sym_decrypt", &[BYTEA, TEXT, TEXT], TEXT, STRICT, I, Scalar(ciphers::refuse_pgp)),
    row(15690, "pgp_sym_decrypt_bytea", &[BYTEA, TEXT], BYTEA, STRICT, I, Scalar(ciphers::refuse_pgp)),
    row(15691, "pgp_sym_decrypt_bytea", &[BYTEA, TEXT, TEXT], BYTEA, STRICT, I, Scalar(ciphers::refuse_pgp)),
    row(9720, "uuid_nil", &[], UUID, STRICT, I, Scalar(bodies::uuid_nil)),
    row(9721, "uuid_ns_dns", &[], UUID, STRICT, I, Scalar(bodies::uuid_ns_dns)),
    row(9722, "uuid_ns_url", &[], UUID, STRICT, I, Scalar(bodies::uuid_ns_url)),
    row(9723, "uuid_ns_oid", &[], UUID, STRICT, I, Scalar(bodies::uuid_ns_oid)),
    row(9724, "uuid_ns_x500", &[], UUID, STRICT, I, Scalar(bodies::uuid_ns_x500)),
    row(9725, "uuid_generate_v1", &[], UUID, STRICT, V, Scalar(bodies::uuid_generate_v1mc)),
    row(9726, "uuid_generate_v1mc", &[], UUID, STRICT, V, Scalar(bodies::uuid_generate_v1mc)),
    row(9727, "uuid_generate_v3", &[UUID, TEXT], UUID, STRICT, I, Scalar(bodies::uuid_generate_v3)),
    row(9728, "uuid_generate_v5", &[UUID, TEXT], UUID, STRICT, I, Scalar(bodies::uuid_generate_v5)),
    row(9730, "similarity", &[TEXT, TEXT], FLOAT4, STRICT, I, Scalar(bodies::similarity)),
    row(9731, "similarity_op", &[TEXT, TEXT], BOOL, STRICT, S, Scalar(bodies::similarity_op)),
    row(9732, "similarity_dist", &[TEXT, TEXT], FLOAT4, STRICT, I, Scalar(bodies::similarity_dist)),
    row(9733, "word_similarity", &[TEXT, TEXT], FLOAT4, STRICT, I, Scalar(bodies::word_similarity)),
    row(9734, "word_similarity_op", &[TEXT, TEXT], BOOL, STRICT, S, Scalar(bodies::word_similarity_op)),
    row(9735, "word_similarity_dist_op", &[TEXT, TEXT], FLOAT4, STRICT, I, Scalar(bodies::word_similarity_dist_op)),
    row(9736, "show_trgm", &[TEXT], TEXT_ARRAY, STRICT, I, Scalar(bodies::show_trgm)),
    row(9737, "show_limit", &[], FLOAT4, STRICT, S, Scalar(bodies::show_limit)),
    row(9738, "set_limit", &[FLOAT4], FLOAT4, STRICT, V, Scalar(bodies::set_limit)),
    row(15480, "word_similarity_commutator_op", &[TEXT, TEXT], BOOL, STRICT, S, Scalar(bodies::word_similarity_commutator_op)),
    row(15481, "word_similarity_dist_commutator_op", &[TEXT, TEXT], FLOAT4, STRICT, I, Scalar(bodies::word_similarity_dist_commutator_op)),
    row(15482, "strict_word_similarity", &[TEXT, TEXT], FLOAT4, STRICT, I, Scalar(bodies::strict_word_similarity)),
    row(15483, "strict_word_similarity_op", &[TEXT, TEXT], BOOL, STRICT, S, Scalar(bodies::strict_word_similarity_op)),
    row(15484, "strict_word_similarity_commutator_op", &[TEXT, TEXT], BOOL, STRICT, S, Scalar(bodies::strict_word_similarity_commutator_op)),
    row(15485, "strict_word_similarity_dist_op", &[TEXT, TEXT], FLOAT4, STRICT, I, Scalar(bodies::strict_word_similarity_dist_op)),
    row(15486, "strict_word_similarity_dist_commutator_op", &[TEXT, TEXT], FLOAT4, STRICT, I, Scalar(bodies::strict_word_similarity_dist_commutator_op)),
    row(15500, "levenshtein", &[TEXT, TEXT], INT4, STRICT, I, Scalar(fuzzy::levenshtein)),
    row(15501, "levenshtein", &[TEXT, TEXT, INT4, INT4, INT4], INT4, STRICT, I, Scalar(fuzzy::levenshtein)),
    row(15502, "levenshtein_less_equal", &[TEXT, TEXT, INT4], INT4, STRICT, I, Scalar(fuzzy::levenshtein_less_equal)),
    row(15503, "levenshtein_less_equal", &[TEXT, TEXT, INT4, INT4, INT4, INT4], INT4, STRICT, I, Scalar(fuzzy::levenshtein_less_equal)),
    row(15504, "metaphone", &[TEXT, INT4], TEXT, STRICT, I, Scalar(fuzzy::metaphone)),
    row(15505, "soundex", &[TEXT], TEXT, STRICT, I, Scalar(fuzzy::soundex)),
    row(15506, "text_soundex", &[TEXT], TEXT, STRICT, I, Scalar(fuzzy::soundex)),
    row(15507, "difference", &[TEXT, TEXT], INT4, STRICT, I, Scalar(fuzzy::difference)),
    row(15508, "dmetaphone", &[TEXT], TEXT, STRICT, I, Scalar(fuzzy::dmetaphone)),
    row(15509, "dmetaphone_alt", &[TEXT], TEXT, STRICT, I, Scalar(fuzzy::dmetaphone_alt)),
    row(15510, "daitch_mokotoff", &[TEXT], TEXT_ARRAY, STRICT, I, Scalar(fuzzy::daitch_mokotoff)),
];
