package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
)

// ErrorReason identifies a specific error that callers react to, where its [Code] is too general.
type ErrorReason string

// Error reasons. The values are part of the HTTP API.
const (
	ErrorJobModified      ErrorReason = "job_modified"       // the job does not have the expected modify index
	ErrorMalformedToken   ErrorReason = "malformed_token"    // a bootstrap token is not a UUID
	ErrorIdentityRequired ErrorReason = "identity_required"  // no given age identity decrypts the backup
	ErrorImageUnresolved  ErrorReason = "image_unresolved"   // the node was reached, but cannot resolve the image
	ErrorLoginRejected    ErrorReason = "login_rejected"     // the image's registry has rejected the namespace's login
	ErrorUnlimitedMemory  ErrorReason = "unlimited_memory"   // a quota requires a memory limit that a task lacks
	ErrorUnknownRoute     ErrorReason = "unknown_route"      // the agent's version lacks the route
	ErrorBackupInProgress ErrorReason = "backup_in_progress" // the volume is being backed up
	ErrorOptInRequired    ErrorReason = "opt_in_required"    // the project of a run lacks an opt-in

	ErrorConfirmationRequired ErrorReason = "confirmation_required" // the request has a risk, and must be forced
)

// HeaderErrorReason is the response header that carries an [ErrorReason].
const HeaderErrorReason = "X-Cluster-Error-Reason"

// Errorf is like the function [Errorf], for an error with this reason.
func (r ErrorReason) Errorf(code Code, format string, args ...any) error {
	return &Error{Code: code, reason: r, err: fmt.Errorf(format, args...)}
}

// ReasonOf returns the outermost reason in the error's chain, or "".
func ReasonOf(err error) ErrorReason {
	e, ok := errors.AsType[*Error](err)
	if !ok {
		return ""
	}
	return cmp.Or(e.reason, ReasonOf(e.err))
}

// SetErrorHeaders adds the error's code and reason to the headers of a response.
func SetErrorHeaders(h http.Header, err error) {
	if code := CodeOf(err); code != CodeInternal {
		h.Set(HeaderError, string(code))
	}
	if reason := ReasonOf(err); reason != "" {
		h.Set(HeaderErrorReason, string(reason))
	}
}

// ResponseReason returns the reason of an error response from an agent of any release, or "".
func ResponseReason(h http.Header, body string) ErrorReason {
	if reason := h.Get(HeaderErrorReason); reason != "" {
		return ErrorReason(reason)
	}
	return decodeErrorReason(body)
}
