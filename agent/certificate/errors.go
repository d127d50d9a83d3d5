// This file classifies ACME errors and explains how to fix them.

package certificate

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"golang.org/x/crypto/acme"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
)

// operatorError is an error that the operator must fix.
type operatorError struct{ text string }

func (e *operatorError) Error() string { return e.text }

// accountError is an error about the ACME account, which affects all names.
type accountError struct{ err error }

func (e *accountError) Error() string { return e.err.Error() }
func (e *accountError) Unwrap() error { return e.err }

// orderFailure describes why an order failed.
type orderFailure struct {
	text        string
	transient   bool          // the CA validated nothing, so a retry does not count against its limits
	accountWide bool          // the failure applies to all names
	retryAfter  time.Duration // the delay that the CA requested
}

// classifyError converts an order's error to an orderFailure, whose text includes a remedy.
func classifyError(err error, attempt *orderAttempt, settings *ACME) orderFailure {
	if e, ok := errors.AsType[*operatorError](err); ok {
		return orderFailure{text: e.text}
	}
	if errors.Is(err, errTXTRecordBusy) {
		return orderFailure{text: fmt.Sprintf("timed out waiting for other orders that use the TXT record %s: the order is retried", attempt.txtName), transient: true}
	}
	if code := cluster.CodeOf(err); code != cluster.CodeInternal {
		return orderFailure{text: fmt.Sprintf("cannot store the ACME state on the servers: %v", err), transient: true}
	}
	if e, ok := errors.AsType[*acme.AuthorizationError](err); ok {
		for _, inner := range e.Errors {
			if problem, ok := errors.AsType[*acme.Error](inner); ok {
				return orderFailure{text: describeProblem(problem, attempt)}
			}
		}
		return orderFailure{text: fmt.Sprintf("the CA could not validate %s and gave no reason", attempt.request.name)}
	}
	_, account := errors.AsType[*accountError](err)
	if e, ok := errors.AsType[*acme.OrderError](err); ok && e.Problem != nil {
		return orderFailure{text: describeProblem(e.Problem, attempt)}
	}
	if e, ok := errors.AsType[*acme.Error](err); ok {
		t := orderFailure{text: describeProblem(e, attempt), retryAfter: retryAfter(e.Header, time.Now())}
		switch {
		case e.StatusCode >= http.StatusInternalServerError: // first, because Let's Encrypt sends 503 as rateLimited
			t.transient, t.accountWide = true, t.retryAfter > 0
		case e.StatusCode == http.StatusTooManyRequests, problemType(e) == "rateLimited":
			t.accountWide = account
			t.retryAfter = cmp.Or(t.retryAfter, time.Hour)
		case e.ProblemType == "": // real ACME errors always have a type
			t.text = fmt.Sprintf("%s returned status %d, %.100q, which is not an ACME response: correct authority in the acme block", settings.Authority, e.StatusCode, strings.TrimSpace(e.Detail))
			t.transient = true
		}
		return t
	}
	if _, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
		return orderFailure{text: fmt.Sprintf("the certificate of %s is not trusted by this host: set authority_ca in the acme block to its CA certificate", settings.Authority), transient: true}
	}
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
		return orderFailure{text: fmt.Sprintf("%s timed out", settings.Authority), transient: true}
	}
	return orderFailure{text: fmt.Sprintf("cannot reach %s: %v", settings.Authority, err), transient: true}
}

// describeProblem returns the CA's error message with a remedy.
func describeProblem(e *acme.Error, attempt *orderAttempt) string {
	w, detail := attempt.request, e.Detail
	if detail == "" && len(e.Subproblems) > 0 {
		detail = e.Subproblems[0].Detail
	}
	text := fmt.Sprintf("the CA returned %.300q", detail)
	if attempt.txtName != "" && slices.Contains([]string{"dns", "unauthorized", "incorrectResponse"}, problemType(e)) {
		return text + fmt.Sprintf(": check that the hook creates the TXT record %s in the public DNS; if the DNS provider is slow, raise propagation_timeout in the acme block", attempt.txtName)
	}
	switch problemType(e) {
	case "dns":
		return text + fmt.Sprintf(": create a DNS record that points %s to an ingress node", w.name)
	case "connection", "tls":
		return text + ": the CA must reach an ingress node on port 80 or 443: check firewalls and the router's port forwarding"
	case "unauthorized", "incorrectResponse":
		return text + fmt.Sprintf(": %s seems to point to another host, or another server responds there", w.name)
	case "caa":
		return text + ": the domain's CAA record allows only other CAs"
	case "rateLimited":
		return text + ": the order is retried when the rate limit allows"
	case "externalAccountRequired":
		return text + ": the CA requires external account binding: set key_id and hmac in the acme block to the values that it provides"
	case "invalidContact", "unsupportedContact":
		return text + ": correct email in the acme block"
	case "rejectedIdentifier":
		return text + ": the CA does not issue certificates for this name"
	}
	if e.StatusCode >= http.StatusInternalServerError {
		return fmt.Sprintf("the CA is unavailable (status %d, %.300q)", e.StatusCode, detail)
	}
	return text
}

// problemType returns the last element of an ACME problem type URN.
func problemType(e *acme.Error) string {
	return e.ProblemType[strings.LastIndex(e.ProblemType, ":")+1:]
}

func isProblem(err error, kind string) bool {
	e, ok := errors.AsType[*acme.Error](err)
	return ok && problemType(e) == kind
}

// isThrottled reports whether the CA has refused a request because of its load or a rate limit.
func isThrottled(err error) bool {
	e, ok := errors.AsType[*acme.Error](err)
	return ok && (e.StatusCode == http.StatusServiceUnavailable || e.StatusCode == http.StatusTooManyRequests)
}

// mayRejectReplacement reports whether a new order may have failed only because it names a
// certificate to replace. CAs use many errors for one that is already replaced, is unknown, or
// belongs to another account.
func mayRejectReplacement(err error) bool {
	_, ok := errors.AsType[*acme.Error](err)
	return ok && !isThrottled(err) && !isProblem(err, "accountDoesNotExist")
}

// outageDelay reports whether the same request may succeed later, and returns the CA's Retry-After
// or 0.
func outageDelay(err error, now time.Time) (time.Duration, bool) {
	if e, ok := errors.AsType[*acme.Error](err); ok {
		wait := retryAfter(e.Header, now)
		return wait, e.StatusCode >= http.StatusInternalServerError || e.StatusCode == http.StatusTooManyRequests && wait > 0
	}
	_, network := errors.AsType[net.Error](err)
	return 0, network || errors.Is(err, io.ErrUnexpectedEOF)
}

// retryAfter returns the delay in the Retry-After header, limited to one week.
func retryAfter(header http.Header, now time.Time) time.Duration {
	return min(timeutil.RetryAfter(header.Get("Retry-After"), now), week)
}

func marshalState(f *certState) ([]byte, error) { return json.Marshal(f) }
