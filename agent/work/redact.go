package work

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

// redactor takes out of texts what a task was given and its settings name. Drivers and fetchers get these settings with the values in them and
// quote them in errors and notices, which become events that everybody reads who may see the job. It may be called concurrently; nil hides nothing.
type redactor func() map[string]string // pieces of values, and the reference that stands in their place

// A message may have a value cut short or taken apart, so each piece of it is hidden. Shorter pieces, and shorter values, are parts of words.
const redactWindow, minRedactLength = 8, 4

// newRedactor is that of a task which was given that. It costs nothing until there is a text.
func newRedactor(a *cluster.Allocation, spec *cluster.Task, given cluster.Given) redactor {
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
		// One that no setting names is in a message by chance alone, as a user "postgres" is in the name of an image: to hide it would tell it.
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

// encodings are the ways in which messages write a value: as it is, quoted, as a host's name, and in the parts of a URL.
func encodings(value string) []string {
	quoted := strconv.Quote(value)
	return []string{value, quoted[1 : len(quoted)-1], strings.ToLower(value), url.QueryEscape(value), url.PathEscape(value), (&url.URL{Path: value}).EscapedPath()}
}

// text has references, such as ${secret.db.password}, in the place of values.
func (r redactor) text(text string) string {
	if r == nil || len(r()) == 0 {
		return text
	}
	var out strings.Builder
	pieces, hidden, last := r(), 0, "" // up to where the text is hidden, and by which reference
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

// err is the same error to errors.Is, with such a text.
func (r redactor) err(err error) error {
	if err == nil {
		return nil
	}
	return redactedError{r.text(err.Error()), err}
}

// redactedError is an error whose text does not show all of it.
type redactedError struct {
	text string
	err  error
}

func (e redactedError) Error() string { return e.text }
func (e redactedError) Unwrap() error { return e.err }
