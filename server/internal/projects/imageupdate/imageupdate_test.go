package imageupdate

import (
	"strings"
	"testing"
	"time"
)

func TestNewestTagKeepsTheFormOfTheCurrentOne(t *testing.T) {
	for _, c := range []struct{ current, tags, constraint, want string }{
		{"1.9.0", "1.10.0 1.9.5 1.8.0 latest", "", "1.10.0"},
		{"1.9", "1.9.5 2 1.10", "", "1.10"},
		{"16.1-alpine", "17.0 16.4-alpine 17.0-bookworm 17.1-rc1-alpine", "", "16.4-alpine"},
		{"3.1-php8.1", "3.2-php8.3", "", ""},
		{"v2.10.0", "2.11.0 v2.10.7 v3.0.0-beta1", "", "v2.10.7"},
		{"10.8.0", "2021.12.16 10.9.1", "", "10.9.1"},
		{"2024.9.3", "2024.10.0 2023.12.4 10.0.0", "", "2024.10.0"},
		{"3", "20240101 4", "", "4"},
		{"2024-01-15", "2024-11-02 2024.12.01", "", "2024-11-02"},
		{"16.1", "16.4 17.0", "~> 16.0", "16.4"},
		{"2.1.0", "2.9.0 3.0.0", "< 3", "2.9.0"},
		{"1234abc", "9999abc", "", ""},
		{"abc123", "abc999", "", ""},
		{"latest", "1.0", "", ""},
		{"1.0", "1.99999999999999999999", "", ""},
	} {
		var constraints []string
		if c.constraint != "" {
			constraints = []string{c.constraint}
		}
		if got := NewestTag(c.current, strings.Fields(c.tags), constraints); got != c.want {
			t.Errorf("NewestTag(%q, %q, %q) = %q, want %q", c.current, c.tags, c.constraint, got, c.want)
		}
	}
}

func TestSplitReference(t *testing.T) {
	for reference, want := range map[string][3]string{
		"redis":                       {"redis", "latest", ""},
		"host:5000/app":               {"host:5000/app", "latest", ""},
		"host:5000/app:1.2@sha256:ab": {"host:5000/app:1.2", "1.2", "sha256:ab"},
		"app@sha256:ab":               {"app", "", "sha256:ab"},
	} {
		if name, tag, digest := SplitReference(reference); [3]string{name, tag, digest} != want {
			t.Errorf("SplitReference(%q) = %q, %q, %q, want %q", reference, name, tag, digest, want)
		}
	}
}

func TestWindowOpens(t *testing.T) {
	const layout = "Mon 2006-01-02 15:04"
	for _, c := range []struct{ window, now, want string }{
		{"", "Mon 2026-06-01 12:00", "Mon 2026-06-01 12:00"},
		{"02:00-05:00", "Mon 2026-06-01 03:00", "Mon 2026-06-01 03:00"},
		{"02:00-05:00", "Mon 2026-06-01 05:00", "Tue 2026-06-02 02:00"},
		{"Sun 22:00-04:00", "Mon 2026-06-01 03:59", "Mon 2026-06-01 03:59"},
		{"Sun 22:00-04:00", "Mon 2026-06-01 23:00", "Sun 2026-06-07 22:00"},
		{"fri-mon 00:00-24:00", "Tue 2026-06-02 12:00", "Fri 2026-06-05 00:00"},
		{"02:00-05:00 Europe/Berlin", "Mon 2026-06-01 03:00", "Tue 2026-06-02 00:00"},
	} {
		w, err := ParseWindow(c.window)
		now, _ := time.Parse(layout, c.now)
		if got := w.Next(now).UTC().Format(layout); err != nil || got != c.want {
			t.Errorf("window %q at %s opens at %s (%v), want %s", c.window, c.now, got, err, c.want)
		}
	}
	for _, text := range []string{"night", "Sat", "2-5", "02:00", "02:00-25:00", "02:00-05:00 Mars/Base", "02:00-05:00 Local", "Sat 02:00-05:00 UTC x"} {
		if _, err := ParseWindow(text); err == nil {
			t.Errorf("ParseWindow(%q) succeeded", text)
		}
	}
}

func FuzzWindowsAndTags(f *testing.F) {
	f.Add("Sat,Sun 22:00-04:00 Europe/Berlin", "v1.2.3-alpine")
	f.Add("02:00-02:00", "2024-01-15")
	now := time.Date(2026, 3, 28, 12, 0, 0, 0, time.UTC)
	f.Fuzz(func(t *testing.T, window, tag string) {
		if w, err := ParseWindow(window); err == nil {
			if next := w.Next(now); next.Before(now) || !w.Next(next).Equal(next) {
				t.Errorf("window %q opens at %s, and is not open then", window, next)
			}
		}
		if got := NewestTag(tag, []string{tag}, []string{window}); got != "" {
			t.Errorf("tag %q is newer than itself", tag)
		}
	})
}
