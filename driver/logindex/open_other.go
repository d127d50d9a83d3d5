//go:build !unix

package logindex

// openFlags is 0 on platforms that do not run agents.
const openFlags = 0
