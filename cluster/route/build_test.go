package route

import (
	"fmt"
	"testing"
)

func TestAddressesGetCertificatesOnlyWithExplicitHTTPS(t *testing.T) {
	table := Table{Routers: []Router{
		{Protocol: HTTP, Rule: "Host(`203.0.113.1`) || Host(`shop.example.org`)"},
		{Protocol: HTTP, Rule: "Host(`203.0.113.2`)", TLS: &TLS{}},
		{Protocol: HTTP, Rule: "Host(`203.0.113.3`)", Entries: []string{EntryHTTPS}},
		{Protocol: HTTP, Rule: "Host(`203.0.113.4`)", Entries: []string{EntryHTTP}},
	}}
	if got := fmt.Sprint(table.CertificateSubjects()); got != "[shop.example.org] [203.0.113.2 203.0.113.3]" {
		t.Errorf("got %s, want the name and the two HTTPS addresses", got)
	}
}
