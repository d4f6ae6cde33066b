//! Stable writer and reader addresses, as a TCP proxy and as DNS.
