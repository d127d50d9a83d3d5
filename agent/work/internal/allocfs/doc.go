// Package allocfs manages allocation directories: their layout and permissions, the secrets tmpfs,
// file and log access for the API, and archives for disk migration.
//
// Tasks write to these directories, so their content is untrusted. Symlinks in them must never lead
// an operation outside.
package allocfs
