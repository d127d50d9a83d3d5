// This file implements the template functions and number formatting.

package ui

import (
	"fmt"
	"html/template"
	"math"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/text/bytesize"
	"github.com/cluster/cluster/server/api"
)

var templateFuncs = template.FuncMap{
	"asset":          func(name string) string { return assetPrefix + assetVersion() + "/" + name },
	"style":          func() template.HTML { return template.HTML("<style>" + style() + "</style>") },
	"ago":            func(at int64) template.HTML { return ago(at, time.Now()) },
	"since":          since,
	"duration":       func(d api.TextDuration) string { return shortDuration(time.Duration(d)) },
	"size":           formatSize,
	"join":           func(list []string) string { return strings.Join(list, ", ") },
	"statusClass":    statusClass,
	"clock":          clock,
	"agoRFC3339":     agoRFC3339,
	"message":        func(text string) template.HTML { return formatMessage(text, time.Now()) },
	"pluralize":      pluralize,
	"capitalize":     capitalize,
	"trimName":       trimName,
	"jobURL":         jobURL,
	"projectURL":     api.ProjectPage,
	"styleOf":        styleOf,
	"runTitle":       runTitle,
	"fingerprint":    api.HostKeyFingerprint,
	"projectCommand": api.ProjectCommand,
	"shortHash":      api.ShortHash,
	"shortImage":     func(image string) string { name, _, _ := strings.Cut(image, "@"); return name },
	"jobState":       func(j api.JobCondition) string { return jobStatusText(&j) },
	"dict":           dict,
	"thousands":      thousands,
	"toInt":          func(n uint64) int { return int(min(n, math.MaxInt)) },
	"variableURL":    variableURL,
	"serviceURL":     serviceURL,
	"allocURL":       api.AllocationPage,
	"nodeURL":        api.NodePage,
	"logsURL":        logPageURL,
	"signIn":         signInLink,
	"isWebURL": func(address string) bool {
		u, err := url.Parse(address)
		return err == nil && (u.Scheme == "https" || u.Scheme == "http") && u.Host != ""
	},
	"add": func(a, b int) int { return a + b },
}

// ago returns a <time> element with a relative time, and the exact time as its title. The script
// keeps it current.
func ago(at int64, now time.Time) template.HTML {
	if at <= 0 {
		return ""
	}
	t := time.Unix(0, at).UTC()
	return template.HTML(fmt.Sprintf(`<time datetime="%s" title="%s">%s</time>`, t.Format(time.RFC3339), t.Format("2 Jan 2006 15:04:05 UTC"), relativeTime(now.Sub(t))))
}

// since is like ago, for a time that can be zero.
func since(t time.Time) template.HTML {
	if t.IsZero() {
		return ""
	}
	return ago(t.UnixNano(), time.Now())
}

// clockLayouts are the formats of clock. script.js has the same names.
var clockLayouts = map[string]string{"date": "2 Jan 2006, 15:04:05 UTC", "day": "2 Jan", "minute": "15:04 UTC", "second": "15:04:05"}

// clock returns a <time> element with an absolute time in UTC. The script converts it to the user's
// time zone.
func clock(at int64, format string) template.HTML {
	t := time.Unix(0, at).UTC()
	return template.HTML(fmt.Sprintf(`<time datetime="%s" data-exact="%s">%s</time>`, t.Format(time.RFC3339), template.HTMLEscapeString(format), t.Format(clockLayouts[format])))
}

// agoRFC3339 is like ago, for an RFC 3339 string.
func agoRFC3339(text string) template.HTML {
	t, err := time.Parse(time.RFC3339, text)
	if err != nil {
		return ""
	}
	return since(t)
}

// timestampPattern matches the timestamps in API messages.
var timestampPattern = regexp.MustCompile(`(\bat )?\b\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?Z`)

var codePattern = regexp.MustCompile("`[^`]+`")

// formatMessage escapes a message of the servers. It shows the parts in backticks as code, and the
// timestamps outside them as relative times.
func formatMessage(text string, now time.Time) template.HTML {
	var all strings.Builder
	done := 0
	for _, found := range codePattern.FindAllStringIndex(text, -1) {
		fmt.Fprintf(&all, "%s<code>%s</code>", relativeTimes(text[done:found[0]], now), template.HTMLEscapeString(text[found[0]+1:found[1]-1]))
		done = found[1]
	}
	return template.HTML(all.String()) + relativeTimes(text[done:], now)
}

// relativeTimes escapes text and replaces its timestamps with relative times.
func relativeTimes(text string, now time.Time) template.HTML {
	var all strings.Builder
	done := 0
	for _, found := range timestampPattern.FindAllStringIndex(text, -1) {
		at, err := time.Parse(time.RFC3339, strings.TrimPrefix(text[found[0]:found[1]], "at "))
		if err != nil {
			continue
		}
		all.WriteString(template.HTMLEscapeString(text[done:found[0]]) + string(ago(at.UnixNano(), now)))
		done = found[1]
	}
	return template.HTML(all.String() + template.HTMLEscapeString(text[done:]))
}

// relativeTime formats a duration as past or future. script.js has the same logic.
func relativeTime(d time.Duration) string {
	switch {
	case d <= -10*time.Second:
		return "in " + formatDuration(-d)
	case d < 10*time.Second:
		return "just now"
	}
	return formatDuration(d) + " ago"
}

func formatDuration(d time.Duration) string {
	switch {
	case d < time.Minute:
		return fmt.Sprintf("%d s", d/time.Second)
	case d < time.Hour:
		return fmt.Sprintf("%d min", d/time.Minute)
	case d < 48*time.Hour:
		return fmt.Sprintf("%d h", d/time.Hour)
	}
	return fmt.Sprintf("%d days", d/(24*time.Hour))
}

// dict builds a map from alternating keys and values, to pass several values to a template.
func dict(pairs ...any) map[string]any {
	all := map[string]any{}
	for i := 0; i+1 < len(pairs); i += 2 {
		all[fmt.Sprint(pairs[i])] = pairs[i+1]
	}
	return all
}

// pluralize returns n with the singular or plural noun.
func pluralize(n int, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return thousands(n) + " " + many
}

// thousands formats n with thousands separators.
func thousands(n int) string {
	text := strconv.Itoa(n)
	for at := len(text) - 3; at > 0 && text[at-1] != '-'; at -= 3 {
		text = text[:at] + "\u202f" + text[at:]
	}
	return text
}

func capitalize(text string) string {
	if text == "" {
		return ""
	}
	return strings.ToUpper(text[:1]) + text[1:]
}

// trimName removes a leading name that the page already shows.
func trimName(text, name string) string { return strings.TrimSpace(strings.TrimPrefix(text, name+" ")) }

// formatUnits formats n in the largest fitting unit, with one decimal below 10.
func formatUnits(n, step float64, units ...string) string {
	for len(units) > 1 && n >= step {
		n, units = n/step, units[1:]
	}
	if n < 10 && n != float64(int(n)) {
		return strconv.FormatFloat(n, 'f', 1, 64) + "\u00a0" + units[0]
	}
	return strconv.FormatFloat(n, 'f', 0, 64) + "\u00a0" + units[0]
}

func megabytes(n int) string { return formatUnits(float64(n), 1024, bytesize.Units()[2:]...) }

func megahertz(n int) string { return formatUnits(float64(n), 1000, "MHz", "GHz", "THz") }

// jobURL returns the URL of a job's page.
func jobURL(namespace, id string) string {
	return api.JobPage(cluster.JobKey{Namespace: namespace, ID: id})
}

// usageBar is a percentage with its label.
type usageBar struct {
	Percent int
	Text    string
}

func newUsageBar(part, whole int, text string) usageBar {
	s := usageBar{Text: text}
	if whole > 0 {
		s.Percent = min(100, max(0, part*100/whole))
	}
	if s.Percent == 0 && part > 0 {
		s.Percent = 1
	}
	return s
}

// statusClass returns the CSS class that colors a condition.
func statusClass(c cluster.Condition) string {
	switch c {
	case cluster.ConditionHealthy:
		return "healthy"
	case cluster.ConditionUnhealthy:
		return "unhealthy"
	}
	return string(c)
}
