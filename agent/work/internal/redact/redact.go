// Package redact removes a task's secrets from error messages and task events.
package redact

import (
	"encoding/json"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/cluster/cluster/cluster"
)

// Redactor removes a task's secrets from messages. Drivers and artifact downloads receive
// interpolated settings and quote them in errors and notices, which become task events that every
// reader of the job can see. A redactor may be used concurrently; nil redacts nothing.
type Redactor func() map[string]string // maps fragments of values to the reference that replaces them

// A message may truncate or split a value, so every fragment of redactWindow bytes is redacted.
// Shorter fragments, and values under minRedactLength, would match parts of ordinary words.
const redactWindow, minRedactLength = 8, 4

// New returns the redactor for a task with the given values. It does no work until it is
// first used.
func New(a *cluster.Allocation, spec *cluster.Task, given cluster.TaskInputs) Redactor {
	return sync.OnceValue(func() map[string]string {
		values := map[string]string{}
		maps.Copy(values, given.Env)
		maps.Copy(values, given.Files)
		for name, value := range given.Secrets {
			values["secret."+name] = value
		}
		if len(values) == 0 {
			return nil
		}
		// A value that no setting references appears in a message only by chance, such as a user
		// "postgres" in an image name. Redacting it would reveal it.
		text, err := json.Marshal([]any{spec, a.Job.Meta, a.Group().Meta})
		settings, pieces := string(text), map[string]string{}
		for _, name := range slices.Sorted(maps.Keys(values)) {
			reference := "${" + name + "}"
			named := err != nil || strings.Contains(settings, reference) || strings.Contains(settings, `${env[\"`+name+`\"]}`)
			if !named || len(values[name]) < minRedactLength {
				continue
			}
			for _, form := range encodings(values[name]) {
				size := min(len(form), redactWindow)
				for at := range len(form) - size + 1 {
					pieces[form[at:at+size]] = reference
				}
			}
		}
		return pieces
	})
}

// encodings returns the forms in which a message may contain a value: raw, quoted, lowercased as a
// hostname, and URL-escaped.
func encodings(value string) []string {
	quoted := strconv.Quote(value)
	return []string{value, quoted[1 : len(quoted)-1], strings.ToLower(value), url.QueryEscape(value), url.PathEscape(value), (&url.URL{Path: value}).EscapedPath()}
}

// Text replaces secret values with references such as ${secret.db.password}.
func (r Redactor) Text(text string) string {
	if r == nil || len(r()) == 0 {
		return text
	}
	var out strings.Builder
	pieces, hidden, last := r(), 0, "" // end of the redacted range, and its reference
	for at := range len(text) {
		for end := min(at+redactWindow, len(text)); end >= at+minRedactLength && end > hidden; end-- {
			if reference, found := pieces[text[at:end]]; found {
				if at > hidden || last == "" || at == hidden && reference != last {
					out.WriteString(reference)
				}
				hidden, last = end, reference
			}
		}
		if at >= hidden {
			out.WriteByte(text[at])
		}
	}
	return strings.ToValidUTF8(out.String(), "")
}

// Err wraps an error with a redacted message. It returns nil for nil.
func (r Redactor) Err(err error) error {
	if err == nil {
		return nil
	}
	return redactedError{r.Text(err.Error()), err}
}

// redactedError is an error whose message has been redacted.
type redactedError struct {
	text string
	err  error
}

func (e redactedError) Error() string { return e.text }
func (e redactedError) Unwrap() error { return e.err }
