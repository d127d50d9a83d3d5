// Package debuginfo serves what a bug report needs from an agent: Go profiles of its process, and a
// description of its host.
package debuginfo
