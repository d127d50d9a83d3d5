package clitest

import (
	"net/url"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// certificateRoutes returns handlers that list certificates of each kind.
func (f *Cluster) certificateRoutes() map[api.Route]func(string, url.Values, []byte) (any, error) {
	day := 24 * time.Hour
	at := func(d time.Duration) time.Time { return Now.Add(d) }
	return map[api.Route]func(string, url.Values, []byte) (any, error){
		api.CertificatesList: func(string, url.Values, []byte) (any, error) {
			return []cluster.CertificateStatus{
				{Names: []string{"grafana.cluster.internal"}, Source: "inside", Begins: at(-day), Ends: at(29 * day), Next: at(19 * day)},
				{Names: []string{"new.example.org"}, Source: "ordered", Trouble: "new.example.org does not resolve: create a DNS record that points it to an ingress node", Next: at(4 * time.Minute)},
				{Names: []string{"nas.lan"}, Trouble: "no public authority signs this name: list its domain among the ingress's domains"},
				{Names: []string{"shop.example.org", "www.shop.example.org"}, Source: "given", From: "/etc/ssl/shop.pem", Begins: at(-80 * day), Ends: at(-day), Trouble: "it ended", Node: f.Nodes[0].ID.String()},
				{Names: []string{"shop.example.org", "www.shop.example.org"}, Source: "given", From: "/etc/ssl/shop.pem", Begins: at(-80 * day), Ends: at(-day), Trouble: "it ended", Node: f.Nodes[1].ID.String()},
				{Names: []string{"shop.example.org", "www.shop.example.org"}, Source: "given", From: "/etc/ssl/shop.pem", Begins: at(-day), Ends: at(89 * day), Node: "40000009-cd00-4000-8000-000000000009"},
				{Names: []string{"soon.example.org"}, Source: "ordered"},
			}, nil
		},
		api.CertificateRenew: func(name string, _ url.Values, _ []byte) (any, error) {
			if !strings.HasSuffix(name, ".internal") && name != "new.example.org" {
				return nil, cluster.Errorf(cluster.CodeNotFound, "renew certificate: there is none for %q", name)
			}
			f.Seen, f.Polling = f.Index, false
			f.Steps = append(f.Steps, func() {}) // the certificate appears with the next step
			return nil, nil
		},
		api.CertificateAuthority: func(string, url.Values, []byte) (any, error) {
			return api.CertificateAuthorityResponse{Certificate: "-----BEGIN CERTIFICATE-----\nMIIB\n-----END CERTIFICATE-----\n", Domains: []string{"cluster.internal", "home.lan"}}, nil
		},
	}
}
