package cluster

import (
	"errors"
	"fmt"
	"net/http"
)

// Code is the class of an error. It is preserved from the originating process through HTTP to the
// client.
type Code string

// Error codes. An error without a code is CodeInternal.
const (
	CodeInternal    Code = ""            // a bug or a host failure
	CodeInvalid     Code = "invalid"     // the input is wrong; retrying does not help
	CodeRejected    Code = "rejected"    // well-formed, but refused by a cluster rule
	CodeNotFound    Code = "not_found"   // the named object does not exist
	CodeForbidden   Code = "forbidden"   // the caller lacks permission
	CodeConflict    Code = "conflict"    // a concurrent change came first
	CodeUnavailable Code = "unavailable" // no leader, or no route to a node: retry
	CodeTooLarge    Code = "too_large"   // over a stated limit
	CodeMethod      Code = "method"      // the route exists, but not for this method
)

// HeaderError is the response header that carries an error's Code where the HTTP status alone is
// ambiguous.
const HeaderError = "X-Cluster-Error"

// HeaderRequestID is the request header with an idempotency key, which makes retries safe.
const HeaderRequestID = "X-Request-Id"

// Status returns the HTTP status for errors of this class.
func (c Code) Status() int {
	switch c {
	case CodeInvalid, CodeRejected, CodeConflict: // Nomad clients take 409 for a variable's conflict
		return http.StatusBadRequest
	case CodeForbidden:
		return http.StatusForbidden
	case CodeNotFound:
		return http.StatusNotFound
	case CodeMethod:
		return http.StatusMethodNotAllowed
	case CodeTooLarge:
		return http.StatusRequestEntityTooLarge
	}
	return http.StatusInternalServerError // as in Nomad, also for a missing leader
}

// Error is an error with a Code. Its message is complete, and callers print it unchanged.
type Error struct {
	Code   Code
	reason ErrorReason
	err    error
}

// Errorf returns an error of the given class. The format can wrap a cause with %w.
func Errorf(code Code, format string, args ...any) error {
	return &Error{Code: code, err: fmt.Errorf(format, args...)}
}

func (e *Error) Error() string { return e.err.Error() }

// Unwrap returns the cause, or nil.
func (e *Error) Unwrap() error { return errors.Unwrap(e.err) }

// CodeOf returns the code of the outermost Error in the chain, or CodeInternal if there is none.
func CodeOf(err error) Code {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Code
	}
	return CodeInternal
}

// StatusOf returns the HTTP status for an error: that of its code, or 501 for an error from
// [NeedsUpgrade].
func StatusOf(err error) int {
	code := CodeOf(err)
	if _, ok := errors.AsType[upgradeError](err); ok && code == CodeUnavailable {
		return http.StatusNotImplemented
	}
	return code.Status()
}

// NeedsUpgrade returns the error for a request that a server of an older version prevents. Its code
// is CodeUnavailable, because a retry succeeds after the upgrade.
func NeedsUpgrade(format string, args ...any) error {
	return Errorf(CodeUnavailable, "%w", upgradeError{fmt.Errorf(format, args...)})
}

type upgradeError struct{ error }
