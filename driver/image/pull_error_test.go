package image

import (
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/driver"
)

func TestEngineErrorsAreClassified(t *testing.T) {
	ref, err := Parse("unauthorized:1")
	if err != nil {
		t.Fatal(err)
	}
	for message, permanent := range map[string]bool{
		`manifest for unauthorized:1 not found: manifest unknown`:                                        true,
		`pull access denied for unauthorized, repository does not exist or may require 'docker login'`:   true,
		`Head "https://r.example/v2/a/manifests/1": no basic auth credentials`:                           true,
		`Head "https://r.example/v2/library/unauthorized/manifests/1": EOF`:                              false,
		`failed to pull unauthorized:1: no space left on device`:                                         false,
		`received unexpected HTTP status: 503 Service Unavailable: upstream not found`:                   false,
		`toomanyrequests: You have reached your pull rate limit; authentication required for more pulls`: false,
	} {
		if err := PullError(ref, errors.New(message)); errors.Is(err, driver.ErrInvalid) != permanent {
			t.Errorf("want permanent = %v: %v", permanent, err)
		}
	}
}

func TestParseRetryAfter(t *testing.T) {
	now := time.Date(2026, 1, 1, 0, 0, 0, 5e8, time.UTC)
	for header, want := range map[string]time.Duration{
		"10": 10 * time.Second, "": 0, "-1": 0, "soon": 0, "99999999999999999": 0,
		now.Add(time.Minute).Format(http.TimeFormat): time.Minute, now.Add(-time.Minute).Format(http.TimeFormat): 0,
	} {
		if got := parseRetryAfter(header, now); got != want {
			t.Errorf("%q: got %v, want %v", header, got, want)
		}
	}
}

func TestErrorDetailIsOneShortLine(t *testing.T) {
	for body, want := range map[string]string{
		`{"errors":[{"code":"DENIED","message":"no\naccess"},{"message":"b"}]}`: "DENIED: no access; b",
		"down\x1b[2J\r\nfor maintenance\n":                                      "down [2J for maintenance",
		"<html>502</html>":                                                      "",
		strings.Repeat("x", 1000):                                               strings.Repeat("x", 300),
	} {
		if got := errorDetail([]byte(body)); got != want {
			t.Errorf("%.40q: got %q, want %q", body, got, want)
		}
	}
}
