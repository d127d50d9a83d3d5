// This file implements `cluster ingress certificate`, for the ingress's TLS certificates.

package ingresscmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/output/display"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/server/api"
)

func ingressCertificate(app *cli.App) *cli.Command {
	return cli.ParentCommand("certificate", "manage the ingress's TLS certificates", certificateList(app), certificateRenew(app), certificateTrust(app))
}

func certificateList(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "list", Short: "list TLS certificates with their expiry and problems",
		Long: "Names are the hostnames in service tags. The source is a file, ACME or the internal CA (in -json:\n" +
			"given, ordered or inside). Problems and their fixes are listed below the table.",
		Example: "cluster ingress certificate list\ncluster ingress certificate list -json", Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			if c.WantsStructured() {
				return c.PrintAPIObject(client, api.CertificatesList.Path, api.Query{})
			}
			all, _, err := client.Certificates(c.Ctx(), api.Query{})
			if err != nil {
				return err
			}
			if len(all) == 0 {
				c.Out.Line("No certificates: no service has a hostname, or the ingress is not enabled (`cluster ingress enable`)")
				return nil
			}
			name, err := resolve.NodeNames(c, client)
			if err != nil {
				return err
			}
			printCertificates(c.Out, certificateRows(all, name))
			return nil
		},
	})
}

// certificateRow is a certificate status and the nodes that report it. nodes is nil for a
// cluster-wide status.
type certificateRow struct {
	cluster.CertificateStatus
	nodes []string
}

// certificateRows merges statuses that are the same on several nodes.
func certificateRows(all []cluster.CertificateStatus, name func(cluster.ID) string) (rows []certificateRow) {
	for _, s := range all {
		id, err := cluster.ParseID(s.Node)
		if s.Node == "" || err != nil {
			rows = append(rows, certificateRow{CertificateStatus: s})
			continue
		}
		i := slices.IndexFunc(rows, func(r certificateRow) bool { return r.nodes != nil && r.Like(s) })
		if i < 0 {
			i, rows = len(rows), append(rows, certificateRow{CertificateStatus: s})
		}
		rows[i].nodes = append(rows[i].nodes, name(id))
	}
	return rows
}

func printCertificates(o *cli.Output, all []certificateRow) {
	rows := [][]string{{"Names", "Source", "Expires", "Next Step", "Nodes"}}
	for _, s := range all {
		rows = append(rows, []string{strings.Join(s.Names, ", "), display.CertificateSource(s.Source), o.Since(s.Ends), certificateNextStep(o, &s.CertificateStatus), termfmt.Printable(cmp.Or(strings.Join(s.nodes, ", "), "all"))})
	}
	if !slices.ContainsFunc(all, func(s certificateRow) bool { return s.nodes != nil }) {
		for i, row := range rows {
			rows[i] = row[:len(row)-1]
		}
	}
	o.Table(rows)
	for _, s := range all {
		if s.Trouble == "" {
			continue
		}
		about := strings.Join(s.Names, ", ")
		if s.nodes != nil {
			about = strings.TrimSpace(about+" "+s.From) + " on " + strings.Join(s.nodes, ", ")
		}
		o.Line("\n%s: %s", o.Bold(termfmt.Printable(strings.TrimSpace(about))), termfmt.Printable(s.Trouble))
	}
}

// certificateNextStep describes the next action for a certificate and when it is due.
func certificateNextStep(o *cli.Output, s *cluster.CertificateStatus) string {
	switch {
	case s.Next.IsZero() && s.Trouble != "" && (s.Source == "" || s.Node != ""):
		return "action required"
	case s.Next.IsZero() && s.Ends.IsZero() && s.Trouble == "":
		return "ordering"
	case s.Next.IsZero():
		return termfmt.None
	case !s.Next.After(o.Now()):
		return "now"
	case s.Ends.IsZero():
		return "retry " + o.Ago(s.Next.UnixNano())
	}
	return "renew " + o.Ago(s.Next.UnixNano())
}

// renewTimeout is how long the command waits for a certificate. A CA can be slow.
const renewTimeout = 2 * time.Minute

func certificateRenew(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "renew", Short: "renew the certificate of a hostname now", Args: "NAME", MinArgs: 1, MaxArgs: 1,
		Long: "Certificates renew automatically. Renew one manually after you fix a problem that prevented\n" +
			"issuance, or if its key may be compromised. A retry delay requested by the CA still applies, and\n" +
			"each name is limited to 4 orders per hour.",
		Example: "cluster ingress certificate renew shop.example.org",
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			index, err := client.RenewCertificate(c.Ctx(), c.Args().First())
			if err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(c.Ctx(), renewTimeout)
			defer cancel()
			return waitForCertificate(c, ctx, client, strings.ToLower(strings.TrimSuffix(c.Args().First(), ".")), index)
		},
	})
}

// waitForCertificate waits for the result of a renewal request.
func waitForCertificate(c *cli.Context, ctx context.Context, client *api.Client, name string, index uint64) error {
	for {
		all, meta, err := client.Certificates(ctx, api.Query{Index: index})
		if ctx.Err() != nil && c.Ctx().Err() == nil {
			c.Out.Line("The order for %s is still queued or in progress: check it with `cluster ingress certificate list`.", name)
			return nil
		}
		if err != nil {
			return err
		}
		index = max(1, meta.Index)
		i := slices.IndexFunc(all, func(s cluster.CertificateStatus) bool { return s.Node == "" && slices.Contains(s.Names, name) })
		switch {
		case i < 0:
			return fmt.Errorf("renew certificate: %q no longer needs a certificate", name)
		case all[i].Source == "" && all[i].Trouble != "":
			return fmt.Errorf("renew certificate: %s", all[i].Trouble)
		case all[i].Next.IsZero(): // the order is in progress
		case all[i].Trouble != "":
			return fmt.Errorf("renew certificate: %s", all[i].Trouble)
		default:
			c.Out.Line("Renewed the certificate of %s. It expires %s.", name, c.Out.Ago(all[i].Ends.UnixNano()))
			return nil
		}
	}
}

func certificateTrust(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "trust", Short: "print the internal CA certificate and how to trust it",
		Long: "The cluster's internal CA issues certificates for cluster.internal and for the domains in the\n" +
			"ingress settings. It can sign only for those domains, so trusting it does not affect other\n" +
			"sites. The certificate is written to standard output and the instructions to standard error.",
		Example: "cluster ingress certificate trust >cluster.crt", Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			if c.WantsStructured() {
				return c.PrintAPIObject(client, api.CertificateAuthority.Path, api.Query{})
			}
			authority, err := client.CertificateAuthority(c.Ctx(), api.Query{})
			if err != nil {
				return err
			}
			c.Out.Line("%s", strings.TrimSpace(authority.Certificate))
			fmt.Fprintf(c.Out.ErrOut, trustInstructions, termfmt.Printable(strings.Join(authority.Domains, ", ")))
			if n := strings.Count(authority.Certificate, "-----BEGIN"); n > 1 {
				fmt.Fprintf(c.Out.ErrOut, "\nThere are %d CA certificates because domains were added later: save each in its own file.\n", n)
			}
			return nil
		},
	})
}

// trustInstructions explains how to install the CA certificate on client devices.
const trustInstructions = `
This CA can sign only for %s. Save it as cluster.crt (cluster ingress certificate trust >cluster.crt) and install it on each device:

  Debian, Ubuntu  sudo cp cluster.crt /usr/local/share/ca-certificates/ && sudo update-ca-certificates
  Fedora, RHEL    sudo cp cluster.crt /etc/pki/ca-trust/source/anchors/ && sudo update-ca-trust
  macOS           sudo security add-trusted-cert -d -r trustRoot -k /Library/Keychains/System.keychain cluster.crt
  Windows         certutil -addstore -f Root cluster.crt    (as administrator)
  Firefox         Settings, Privacy & Security, View Certificates, Authorities, Import
  Chrome on Linux Settings, Privacy and security, Security, Manage certificates, Authorities, Import
  iPhone, iPad    open the file, install the profile, then Settings, General, About, Certificate Trust Settings
  Android         Settings, Security, Encryption & credentials, Install a certificate, CA certificate
`
