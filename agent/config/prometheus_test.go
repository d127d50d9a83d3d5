package config

import (
	"fmt"
	"strings"
	"testing"
)

func TestPrometheusSettingsAreValidated(t *testing.T) {
	for settings, want := range map[string]string{
		`address = "https://p:9090" ca_file = "/ca.pem" headers_file = "/headers"`: "<nil>",
		`ca_file = "/ca.pem"`:                            "server.prometheus.address is missing",
		`address = "https://p" headers_file = "headers"`: "expected an absolute path",
	} {
		if _, _, err := loadTexts(t, "server { prometheus { "+settings+" } }"); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: %v, want %s", settings, err, want)
		}
	}
}
