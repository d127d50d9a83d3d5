package config

import (
	"strings"
	"testing"
)

// TestIngress checks the validation of the ingress block.
func TestIngress(t *testing.T) {
	for text, want := range map[string]string{ // "" means valid
		`ingress {}`:                        "",
		`ingress { http = 8080 https = 0 }`: "",
		`ingress { entry "pg" { port = 5432 } acme { email = "a@example.org" } }`:     "",
		`ingress { certificate "shop" { cert_file = "/a.pem" key_file = "/b.pem" } }`: "",
		`ingress { enabled = false https = 80 }`:                                      "",
		`ingress { bind_addr = "192.0.2.7 ::1" }`:                                     "",
		`ingress { bind_addr = "eth0" }`:                                              `expected IP addresses`,
		`ingress { bind_addr = "192.0.2.7" address = "192.0.2.9/24" }`:                `remove ingress.bind_addr`,
		`ingress { https = 80 }`:                                                      `ingress.http and ingress.https both have port 80`,
		`ingress { entry "pg" { } }`:                                                  `ingress.entry.pg has no port`,
		`ingress { entry "pg" { port = 99999 } }`:                                     `expected 1 to 65535`,
		`ingress { entry "pg" { port = 1 protocol = "quic" } }`:                       `expected http, https, tcp or udp`,
		`ingress { entry "a" { port = 443 protocol = "udp" } }`:                       "",
		`ingress { certificate "shop" { cert_file = "a.pem" } }`:                      `cert_file and key_file must be absolute paths`,
		`ingress { address = "192.168.1.10" }`:                                        `in CIDR notation`,
		`ingress { trusted_proxies = ["proxy"] }`:                                     `expected addresses or ranges`,
		`ingress { access_log = "log" }`:                                              `expected an absolute file path`,
		`ingress { domains = ["home example"] }`:                                      `expected names such as`,
		`ingress { acme { challenge = "dns" } }`:                                      `expected http-01, tls-alpn-01, dns-01`,
		`ingress { acme { challenge = "dns-01" } }`:                                   `requires the absolute path of an executable`,
		`ingress { acme { authority = "http://ca.example/dir" } }`:                    `expected the HTTPS URL`,
		`ingress { acme { resolvers = "192.0.2.53 [2001:db8::1]:5353" } }`:            "",
		`ingress { acme { resolvers = "dns.example.org" } }`:                          `expected IP addresses`,
		`ingress { acme { propagation_timeout = "7h" } }`:                             `expected 0 to 6h`,
		`ingress { acme { email = "me" } }`:                                           `expected an address such as`,
		`ingress { acme { key_id = "me" } }`:                                          `key_id and hmac must be set together`,
	} {
		c, _, err := loadTexts(t, text)
		if want == "" && err != nil || want != "" && (err == nil || !strings.Contains(err.Error(), want)) {
			t.Errorf("%s: %v, want %q", text, err, want)
		}
		if on := c.Ingress.Enabled.On(); want == "" && on == strings.Contains(text, "false") {
			t.Errorf("%s: enabled is %v, want %v", text, on, !on)
		}
	}
	if c := Default(false, func(string) string { return "" }); c.Ingress.Enabled.On() || c.Ingress.ACME.Enabled.On() {
		t.Error("the ingress is enabled without an ingress block")
	}
}
