// This file tells permanent from temporary pull errors, and explains them.

package image

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/distribution/reference"

	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/internal/cause"
	"github.com/cluster/cluster/internal/timeutil"
)

// statusError is an error response of a registry or of its token server.
type statusError struct {
	method, url string
	status      int
	detail      string        // from the body; may be ""
	retryAfter  time.Duration // 0 if the response has no Retry-After header
}

// maxErrorBody is how many bytes of an error response are read.
const maxErrorBody = 64 << 10

func newStatusError(resp *http.Response) *statusError {
	body, _ := io.ReadAll(io.LimitReader(resp.Body, maxErrorBody)) // the status is enough
	u := resp.Request.URL
	return &statusError{method: resp.Request.Method, url: u.Scheme + "://" + u.Host + u.EscapedPath(), status: resp.StatusCode,
		detail: errorDetail(body), retryAfter: parseRetryAfter(resp.Header.Get("Retry-After"), time.Now())}
}

func (e *statusError) Error() string {
	text := fmt.Sprintf("%s %s: %d %s", e.method, e.url, e.status, http.StatusText(e.status))
	if e.detail != "" {
		text += ": " + e.detail
	}
	return text
}

// isTemporary reports whether the same request may succeed later.
func (e *statusError) isTemporary() bool {
	return e.status >= http.StatusInternalServerError || e.status == http.StatusTooManyRequests || e.status == http.StatusRequestTimeout
}

// isThrottled reports whether the server asked the client to wait.
func (e *statusError) isThrottled() bool {
	return e.status == http.StatusTooManyRequests || e.isTemporary() && e.retryAfter > 0
}

// statusOf returns the status of the error response in err, or 0 if there is none.
func statusOf(err error) int {
	if response, ok := errors.AsType[*statusError](err); ok {
		return response.status
	}
	return 0
}

// errorDetail returns the messages of an error response as one short line. HTML pages have none.
func errorDetail(body []byte) string {
	var structured struct {
		Errors []struct{ Code, Message string }
	}
	text := strings.TrimSpace(string(body))
	if json.Unmarshal(body, &structured) == nil && len(structured.Errors) > 0 {
		var parts []string
		for _, one := range structured.Errors {
			parts = append(parts, strings.Trim(one.Code+": "+one.Message, ": "))
		}
		text = strings.Join(parts, "; ")
	} else if strings.HasPrefix(text, "<") {
		return ""
	}
	words := strings.FieldsFunc(text, func(r rune) bool { return r == ' ' || !unicode.IsPrint(r) })
	return fmt.Sprintf("%.300s", strings.Join(words, " "))
}

// parseRetryAfter returns the delay of a Retry-After header, rounded up to seconds for messages.
func parseRetryAfter(header string, now time.Time) time.Duration {
	delay := timeutil.RetryAfter(header, now)
	return max(delay, (delay + time.Second - 1).Truncate(time.Second)) // the sum can overflow
}

// settingError is a failure that the node's registry settings can fix. Its text has the remedy.
type settingError struct{ error }

func (e *settingError) Unwrap() error { return e.error }

// isUnavailable reports whether err means that a registry is unreachable, failing or throttling.
// Peers are not used for an image that a registry refused.
func isUnavailable(err error) bool {
	response, responded := errors.AsType[*statusError](err)
	return !errors.Is(err, driver.ErrInvalid) && (!responded || response.isTemporary())
}

// IsRegistryResponse reports whether err is a response from a registry, including a server error.
func IsRegistryResponse(err error) bool { return statusOf(err) != 0 }

// errPeerTransfer means that a peer has the image, but fetching it failed.
var errPeerTransfer = errors.New("another node has the image")

// WrapPeerError combines the error of an unreachable registry with the error from fetching the
// image from a peer. The result is retryable, whatever the peer's error is.
func WrapPeerError(err, otherErr error) error {
	return fmt.Errorf("%w; %w: %v", err, errPeerTransfer, otherErr)
}

// PullError explains a failed pull by Docker Engine. The engine passes on the registry's status
// only as text, unless err also wraps the agent's own response from the registry. Errors that a
// retry cannot fix wrap driver.ErrInvalid.
func PullError(ref reference.Named, err error) error {
	if err == nil {
		return nil
	}
	status := statusOf(err)
	if status == 0 && !errors.Is(err, errPeerTransfer) { // the text is not only the engine's
		status = engineStatus(ref, err.Error())
	}
	return explainPull(ref, status, err)
}

// engineStatus infers the registry's status from a message of Docker Engine. It returns 0 if the
// message names no permanent failure or rate limit.
func engineStatus(ref reference.Named, message string) int {
	words := slices.DeleteFunc(strings.Fields(strings.ToLower(message)), func(word string) bool { // names can contain any word
		return strings.Contains(word, "/") || strings.Trim(word, `":,`) == reference.FamiliarString(ref) || strings.Trim(word, ",") == reference.FamiliarName(ref)
	})
	text := strings.Join(words, " ")
	contains := func(phrases ...string) bool {
		return slices.ContainsFunc(phrases, func(phrase string) bool { return strings.Contains(text, phrase) })
	}
	switch {
	case contains("too many requests", "toomanyrequests"):
		return http.StatusTooManyRequests
	case contains("http status: 5", "service unavailable", "bad gateway", "timeout", "dial tcp", "connection reset"):
		return 0
	case contains("access denied", "denied:", "is denied", "access forbidden", "unauthorized", "no basic auth credentials", "authentication required", "incorrect username"):
		return http.StatusUnauthorized
	case contains("manifest unknown", "not found", "repository does not exist", "name unknown", "no matching manifest", "invalid reference"):
		return http.StatusNotFound
	}
	return 0
}

// missingImageError is a registry's response that it lacks an image, or denies access to it.
type missingImageError struct{ error }

func (e missingImageError) Unwrap() error { return e.error }

// IsMissing reports whether a pull has failed because the registry lacks the image, or denies access to it.
func IsMissing(err error) bool { return errors.As(err, new(missingImageError)) }

// explainPull explains a failed pull by the registry's status, which is 0 if there was no response.
func explainPull(ref reference.Named, status int, err error) error {
	image, registry := reference.FamiliarString(ref), reference.Domain(ref)
	_, hasRemedy := errors.AsType[*settingError](err)
	switch {
	case errors.Is(err, driver.ErrInvalid), IsLoginRejected(err):
		err = driver.Invalidf("pull image %q: %w", image, err)
	case status == http.StatusTooManyRequests:
		wait := "wait"
		if response, ok := errors.AsType[*statusError](err); ok && response.retryAfter > 0 {
			wait = fmt.Sprint("wait ", response.retryAfter)
		}
		err = fmt.Errorf("pull image %q: rate limited by registry %s: %s, or use credentials or a mirror: %w", image, registry, wait, err)
	case status == http.StatusUnauthorized || status == http.StatusForbidden:
		err = driver.Invalidf("pull image %q: registry %s denied access, or the image does not exist: check the name, and run `cluster registry login %[2]s` or correct option \"auth\": %w", image, registry, missingImageError{err})
	case status == http.StatusNotFound:
		if _, pinned := ref.(reference.Digested); pinned {
			err = missingDigestError{err}
		}
		err = driver.Invalidf("pull image %q: registry %s has no such image or tag for this platform: correct option \"image\" or push it: %w", image, registry, missingImageError{err})
	case hasRemedy:
		err = fmt.Errorf("pull image %q: registry %s: %w", image, registry, err)
	default:
		err = fmt.Errorf("pull image %q: registry %s: %w: to distribute an image without a registry, use `cluster image push`", image, registry, err)
	}
	return cause.Image(err)
}
