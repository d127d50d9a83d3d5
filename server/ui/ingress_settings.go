// This file implements the form of the cluster-wide ingress settings.

package ui

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/ingresssetup"
	"github.com/cluster/cluster/server/api"
)

var ingressLink = pageLink{"Ingress", "/ui/ingress"}

func (h *handler) ingressRoutes() {
	h.pages.Handle("GET "+ingressLink.URL, h.pageHandler(showIngress))
	h.pages.Handle("POST "+ingressLink.URL+"/disable", h.pageHandler(disableIngress))
	h.handleForm(ingressLink.URL+"/settings", editIngress)
}

// ingressSettings is the part of the ingress page about the cluster-wide settings.
type ingressSettings struct {
	Rows      []ingresssetup.Setting // nil unless they are enabled
	Notes     []string
	MayChange bool
}

// ingressSettings returns the zero value if the servers are too old to have any.
func (pr *pageRequest) ingressSettings(ctx context.Context) (s ingressSettings, _ error) {
	stored, _, err := pr.IngressSettings(ctx, api.Query{Stale: true})
	if cluster.CodeOf(err) == cluster.CodeNotFound {
		return s, nil
	}
	if stored.Settings.Enabled {
		s.Rows, s.Notes = ingresssetup.Describe(stored.Settings), ingresssetup.Exceptions(stored)
	}
	s.MayChange = pr.isOperator(ctx)
	return s, err
}

func editIngress(v *pageRequest) error {
	ctx, cancel := v.withTestTimeout()
	defer cancel()
	if err := v.require(ctx, api.WriteOperator, cluster.AllNamespaces); err != nil {
		return err
	}
	stored, _, err := v.IngressSettings(ctx, api.Query{})
	if err != nil {
		return err
	}
	s := stored.Settings
	var tcp []string
	for _, p := range s.Ports()[2:] {
		tcp = append(tcp, fmt.Sprintf("%s=%d", p.Name, p.Port))
	}
	p := formPage{Title: "Enable the ingress", Parent: ingressLink, Submit: "Enable and check", Index: settingsVersion(s),
		Note: "The settings apply to every node without an ingress block in its configuration file. The checks can take a minute.",
		Groups: []fieldGroup{{Fields: []formField{
			{Name: "domain", Label: "Domain", Example: "home.lan", to: &s.Domain,
				Hint: "The domain of your host names. A route without a host name is served as SERVICE.DOMAIN."},
			{Name: "email", Label: "Email for Let's Encrypt", Example: "you@example.org", to: &s.Email,
				Hint: "With an address, public names get certificates from Let's Encrypt, and you accept its terms of service. Without one, the internal CA signs the domain's names."},
			{Name: "virtual-ip", Label: "Virtual IP", Example: "192.168.1.10/24", to: &s.VirtualIP,
				Hint: "An unused address of the nodes' network that fails over between them."},
		}}, {Title: "Ports", Collapsed: true, Fields: []formField{
			{Name: "http-port", Label: "HTTP port", Example: "80", to: &s.HTTPPort},
			{Name: "https-port", Label: "HTTPS port", Example: "443", to: &s.HTTPSPort},
			{Name: "tcp", Label: "TCP entry points", Example: "postgres=5432, mqtt=1883", to: &tcp},
		}}}}
	if s.Enabled {
		p.Title, p.Submit = "Ingress settings", "Save and check"
	}
	return v.serveForm("services", p, func() error {
		if v.PostFormValue("index") != p.Index {
			return cluster.Errorf(cluster.CodeConflict, "The settings were changed since this form was opened. Open it again from the ingress page.")
		}
		change := api.IngressChange{Enabled: new(true), Domain: &s.Domain, Email: &s.Email, VirtualIP: &s.VirtualIP, HTTPPort: &s.HTTPPort, HTTPSPort: &s.HTTPSPort}
		if change.TCP, err = ingresssetup.ParseTCP(tcp); err != nil {
			return err
		}
		for name := range s.TCP {
			if _, kept := change.TCP[name]; !kept {
				change.TCP[name] = 0
			}
		}
		return v.changeIngress(ctx, change)
	})
}

// settingsVersion identifies the values in the form, whether or not they are in effect.
func settingsVersion(s api.IngressSettings) string {
	s.Enabled = true
	return s.Digest()
}

func disableIngress(v *pageRequest) error {
	ctx, cancel := v.withTestTimeout()
	defer cancel()
	return v.changeIngress(ctx, api.IngressChange{Enabled: new(false)})
}

// changeIngress stores a change, and shows the result of its checks.
func (pr *pageRequest) changeIngress(ctx context.Context, change api.IngressChange) error {
	if err := pr.ChangeIngress(ctx, change); err != nil {
		return err
	}
	r, err := ingresssetup.Check(ctx, pr.Client)
	if err != nil {
		return err
	}
	p := resultPage{Title: "The ingress is enabled", Text: strings.Join(append([]string{r.Summary}, r.Passed...), " "),
		Warnings: slices.Concat(r.Failures, r.Todo, r.Notes), Next: ingressLink}
	if p.Failed = len(r.Failures) > 0; p.Failed {
		p.Title = "The settings are not fully in effect"
	} else if !r.Settings.Enabled {
		p.Title = "The ingress is disabled"
	}
	return pr.renderResult("services", p)
}
