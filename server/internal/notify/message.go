// This file words the messages.

package notify

import (
	"fmt"
	"strings"
	"time"

	"github.com/cluster/cluster/internal/text/oneline"
	"github.com/cluster/cluster/server/api"
)

// Limits of a message. Lengths are in bytes.
const (
	maxListed = 20 // problems
	maxTitle  = 200
	maxDetail = 500
)

// newMessage returns a message without its text. It lists causes rather than effects if not all fit.
func newMessage(status api.NotificationStatus, label string, all []api.Problem, now time.Time) api.Notification {
	m := api.Notification{Status: status, Severity: api.SeverityWarning, Time: now.UTC().Truncate(time.Second), Label: label}
	roots := 0
	for _, p := range all {
		if p.CausedBy == "" {
			roots++
		}
		if p.Severity == api.SeverityCritical {
			m.Severity = p.Severity
		}
	}
	spare := maxListed - roots
	for _, p := range all {
		if p.CausedBy != "" {
			spare--
		}
		if len(m.Problems) == maxListed || p.CausedBy != "" && spare < 0 {
			m.Omitted++
			continue
		}
		p.Title, p.Detail = oneline.Clean(p.Title, maxTitle), oneline.Clean(p.Detail, maxDetail)
		m.Problems = append(m.Problems, p)
	}
	prefix := map[api.Severity]string{api.SeverityWarning: "Warning: ", api.SeverityCritical: "Critical: "}[m.Severity]
	if status == api.NotificationResolved {
		prefix = "Resolved: "
	}
	if m.Title = labelPrefix(label) + prefix + m.Problems[0].Title; len(all) > 1 {
		m.Title += fmt.Sprintf(" (and %d more)", len(all)-1)
	}
	return m
}

func labelPrefix(label string) string {
	if label == "" {
		return ""
	}
	return "[" + label + "] "
}

// firingMessage announces problems, with their causes and remedies.
func firingMessage(label string, started []api.Problem, now time.Time) api.Notification {
	m := newMessage(api.NotificationFiring, label, started, now)
	var lines []string
	for i, p := range m.Problems {
		if p.CausedBy != "" {
			lines = append(lines, "Effect: "+p.Title)
			if hasOwnRemedy(p) {
				lines = append(lines, "  Remedy: "+p.Remedy, "  Command: "+oneline.Clean(p.Command, maxDetail))
			}
			continue
		}
		if i > 0 { // the message's title is that of the first
			lines = append(lines, "", p.Title)
		}
		if p.Detail != "" {
			lines = append(lines, "Cause: "+p.Detail)
		}
		if !p.Since.IsZero() {
			lines = append(lines, "Since: "+p.Since.Format("2006-01-02 15:04:05 MST"))
		}
		if lines = append(lines, "Remedy: "+p.Remedy); p.Command != "" {
			lines = append(lines, "Command: "+oneline.Clean(p.Command, maxDetail))
		}
	}
	if m.Omitted > 0 {
		lines = append(lines, "", fmt.Sprintf("%d more: see `cluster problems`", m.Omitted))
	}
	m.Text = strings.Join(lines, "\n")
	return m
}

// resolvedMessage announces the ended problems. removal says why one has ended without recovering.
func resolvedMessage(label string, c changes, removal func(api.Problem) string, now time.Time) api.Notification {
	m := newMessage(api.NotificationResolved, label, c.ended, now)
	var lines []string
	for _, p := range m.Problems {
		line := fmt.Sprintf("Ended after %s: %s", max(c.endedAt[p.ID].Sub(p.Since), 0).Round(time.Second), p.Title)
		if reason := removal(p); reason != "" {
			line += " (" + reason + ")"
		}
		lines = append(lines, line)
	}
	if m.Omitted > 0 {
		lines = append(lines, fmt.Sprintf("%d more have ended", m.Omitted))
	}
	for _, p := range c.remaining[:min(len(c.remaining), maxListed)] {
		lines = append(lines, "Not resolved: "+oneline.Clean(p.Title, maxTitle))
	}
	if more := len(c.remaining) - maxListed; more > 0 {
		lines = append(lines, fmt.Sprintf("%d more are not resolved: see `cluster problems`", more))
	}
	m.Text = strings.Join(lines, "\n")
	return m
}

func testMessage(name, label string, now time.Time) api.Notification {
	return api.Notification{Status: api.NotificationTest, Severity: api.SeverityWarning, Time: now.UTC().Truncate(time.Second), Label: label, Problems: []api.Problem{},
		Title: labelPrefix(label) + "Test notification",
		Text:  "Channel " + name + " works. It gets a message when a problem starts, and one when it ends."}
}
