// This file implements forms whose fields are bound to Go values, and the page that shows the result
// of an action.

package ui

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/text/lazy"
	"github.com/cluster/cluster/server/api"
)

// formPage is a form that posts to its own URL.
type formPage struct {
	Title          string
	Parent         pageLink
	Groups         []fieldGroup
	Note           string // shown above the button
	Submit         string
	Index          string // the version of the edited object, which the form sends back
	Error          string
	SecretsCleared bool // the rejected form had a secret, which must be entered again
}

type pageLink struct{ Label, URL string }

// fieldGroup is a part of a form.
type fieldGroup struct {
	Title     string
	Collapsed bool
	Fields    []formField
}

// formField is a control. Its type follows from the value that it is bound to.
type formField struct {
	Name, Label, Hint, Example string
	Required                   bool
	Secret                     bool // the value is never written to a page
	Multiline                  bool
	Choices                    []formChoice // options for a *string, and checkboxes for a *[]string
	// to is a *string, *bool, *int, *time.Duration or *[]string. Without Choices, a list is separated by
	// commas or lines.
	to any

	// These are set by show.
	Value                  string
	IsCheckbox, IsMultiple bool
}

// choices returns options from pairs of a value and a label.
func choices(pairs ...string) (all []formChoice) {
	for pair := range slices.Chunk(pairs, 2) {
		all = append(all, formChoice{Value: pair[0], Label: pair[1]})
	}
	return all
}

// boundValues returns the bound value as a browser would submit it.
func (f *formField) boundValues() []string {
	switch to := f.to.(type) {
	case *string:
		return []string{*to}
	case *bool:
		if *to {
			return []string{"true"}
		}
	case *int:
		if *to != 0 {
			return []string{strconv.Itoa(*to)}
		}
	case *time.Duration:
		if *to != 0 {
			return []string{shortDuration(*to)}
		}
	case *[]string:
		if f.Choices != nil {
			return *to
		}
		return []string{strings.Join(*to, ", ")}
	}
	return nil
}

// shortDuration formats d for time.ParseDuration, without trailing zero units.
func shortDuration(d time.Duration) string {
	return strings.Replace(strings.Replace(d.String(), "m0s", "m", 1), "h0m", "h", 1)
}

// embeddedPassword matches the credentials in a URL, and a password among mount options.
var embeddedPassword = lazy.Regexp(`(?i)\b(https?|s3|smb|cifs)://[^/]*@|//[^/@]*:[^@]*@|(^|,)\s*(pass(word2?)?=|user(name)?=[^,]*%)`)

// show fills in the control.
func (f *formField) show(values []string) {
	_, f.IsCheckbox = f.to.(*bool)
	_, f.IsMultiple = f.to.(*[]string)
	for i := range f.Choices {
		f.Choices[i].Chosen = slices.Contains(values, f.Choices[i].Value)
	}
	if len(values) > 0 && !f.Secret {
		f.Value = values[0]
	}
}

// parse stores submitted values in the bound value.
func (f *formField) parse(values []string) (err error) {
	text := unixNewlines.Replace(strings.Join(values, "\n"))
	if !f.Secret { // a password can end with a space
		text = strings.TrimSpace(text)
	}
	if text == "" && f.Required {
		return cluster.Errorf(cluster.CodeInvalid, "%s is required.", f.Label)
	}
	switch to := f.to.(type) {
	case *string:
		*to = text
	case *bool:
		*to = text != ""
	case *int:
		if *to, err = strconv.Atoi(cmp.Or(text, "0")); err != nil || text != "" && *to <= 0 {
			return cluster.Errorf(cluster.CodeInvalid, "%s must be a positive number, such as 3.", f.Label)
		}
	case *time.Duration:
		if *to, err = time.ParseDuration(cmp.Or(text, "0")); err != nil || text != "" && *to <= 0 {
			return cluster.Errorf(cluster.CodeInvalid, "%s must be a positive duration, such as 90s, 15m or 48h.", f.Label)
		}
	case *[]string:
		*to = nil
		for item := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == ',' || r == '\n' }) {
			if item = strings.TrimSpace(item); item != "" {
				*to = append(*to, item)
			}
		}
	}
	return nil
}

// bind fills in the form from its bound values or, unless submitted is nil, both from the submitted
// values. It returns the error of the first invalid field.
func (p *formPage) bind(submitted url.Values) (err error) {
	for i := range p.Groups {
		g := &p.Groups[i]
		for j := range g.Fields {
			f := &g.Fields[j]
			if submitted == nil {
				f.show(f.boundValues())
			} else {
				err = cmp.Or(err, f.parse(submitted[f.Name]))
				f.show(submitted[f.Name])
			}
			if !f.Multiline && embeddedPassword().MatchString(f.Value) && submitted != nil {
				f.Value, p.SecretsCleared = "", true
			}
			hasSecret := f.Secret && submitted.Get(f.Name) != ""
			p.SecretsCleared = p.SecretsCleared || hasSecret
			g.Collapsed = g.Collapsed && f.Value == "" && !hasSecret
		}
	}
	return err
}

// serveForm shows a form. For a POST it stores the input in the bound values and calls submit, which
// responds or returns an error. After an error the form keeps its input, except for secrets.
func (pr *pageRequest) serveForm(section string, p formPage, submit func() error) error {
	if pr.Method != http.MethodPost {
		_ = p.bind(nil) // only submitted values can be invalid
		return pr.render("form", pageInfo{title: p.Title, section: section}, p)
	}
	err := pr.ParseForm()
	if err != nil {
		return cluster.Errorf(cluster.CodeInvalid, "Cannot read the form: %v", err)
	}
	p.Index = pr.PostFormValue("index")
	if err = p.bind(pr.PostForm); err == nil {
		err = submit()
	}
	if err == nil {
		return nil
	}
	p.Error = capitalize(err.Error())
	return pr.render("form", pageInfo{title: p.Title, section: section, status: statusOf(err)}, p)
}

// require fails unless the user has a capability in a namespace.
func (pr *pageRequest) require(ctx context.Context, needs api.Capability, namespace string) error {
	may, err := pr.May(ctx, needs, namespace, "")
	if err == nil && !may {
		return cluster.Errorf(cluster.CodeForbidden, "This page requires a token with the capability %s.", needs)
	}
	return err
}

// resultPage shows the outcome of an action that a notice cannot hold.
type resultPage struct {
	Title, Text string
	Failed      bool
	Warnings    []string
	Nodes       []nodeResult
	Copy        []formField // values to copy
	Next        pageLink
}

// nodeResult is the outcome of a test on one node.
type nodeResult struct{ Node, Error string }

func (pr *pageRequest) renderResult(section string, p resultPage) error {
	return pr.render("result", pageInfo{title: p.Title, section: section}, p)
}
