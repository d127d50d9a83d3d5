// Package backup implements the snapshot file, which holds the whole state of a cluster.
//
// The file is a gzipped tar archive with three members. about.json has plaintext metadata; see
// [About]. state.sealed has the state and the nodes' addresses, compressed and encrypted with a
// random key for this file. SHA256SUMS has the checksums of both in the format of sha256sum, so
// that anyone can verify the file.
//
// about.json has the file's key, encrypted once with the operator's passphrase and once with the CA
// key. A cluster can therefore restore its own backups without the passphrase, and everyone else
// needs it.
//
// All secrets in the state are encrypted with keys derived from the CA key (see
// pki.Authority.SealSecret). The file includes the CA key, encrypted with the file's key. So every
// secret, including those of later versions, is readable after a restore without being
// re-encrypted.
package backup
