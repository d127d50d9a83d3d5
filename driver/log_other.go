//go:build !unix

package driver

// noFollow is 0 on platforms that do not run agents.
const noFollow = 0
