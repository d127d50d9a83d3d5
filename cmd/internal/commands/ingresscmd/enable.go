// This file implements `cluster ingress enable` and `disable`.

package ingresscmd

import (
	"errors"

	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/ingresssetup"
	"github.com/cluster/cluster/server/api"
)

func ingressEnable(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "enable", Short: "serve HTTP and HTTPS on all nodes, or change the settings",
		Long: "For public names, pass -email: certificates then come from Let's Encrypt, whose terms of service\n" +
			"you accept. For a private network, pass only -domain: the cluster's internal CA signs its names.\n" +
			"Then give a Compose service a host name, and run `cluster up`:\n\n" +
			"  x-cluster: { host: shop.home.lan }\n\n" +
			"The command waits for the nodes, checks ports and DNS, and lists what is left to do. It changes only\n" +
			"the settings that you pass; an empty value, as in -email=, removes one. Nodes that join later use\n" +
			"them too. A node with an ingress block in its configuration file ignores them.",
		Example: "cluster ingress enable -domain home.lan\ncluster ingress enable -domain example.org -email you@example.org\n" +
			"cluster ingress enable -virtual-ip 192.168.1.10/24 -tcp postgres=5432",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "domain", Usage: "the `DOMAIN` of your host names; a route without one is served as SERVICE.DOMAIN"},
			&cli.StringFlag{Name: "email", Usage: "order certificates from Let's Encrypt, with this contact `ADDRESS`"},
			&cli.StringFlag{Name: "virtual-ip", Usage: "an unused address of the nodes' network that fails over between them, as `IP/PREFIX`"},
			&cli.StringSliceFlag{Name: "tcp", Usage: "add the TCP entry point `NAME=PORT`, or remove it with NAME=0; can be repeated"},
			&cli.IntFlag{Name: "http-port", Usage: "listen for HTTP on `PORT` instead of 80"},
			&cli.IntFlag{Name: "https-port", Usage: "listen for HTTPS on `PORT` instead of 443"},
		},
		RunWithClient: func(c *cli.Context, client *api.Client) (err error) {
			change := api.IngressChange{Enabled: new(true)}
			cli.ApplyFlag(c, "domain", &change.Domain, new(c.String("domain")))
			cli.ApplyFlag(c, "email", &change.Email, new(c.String("email")))
			cli.ApplyFlag(c, "virtual-ip", &change.VirtualIP, new(c.String("virtual-ip")))
			cli.ApplyFlag(c, "http-port", &change.HTTPPort, new(c.Int("http-port")))
			cli.ApplyFlag(c, "https-port", &change.HTTPSPort, new(c.Int("https-port")))
			if change.TCP, err = ingresssetup.ParseTCP(c.StringSlice("tcp")); err != nil {
				return err
			}
			return changeIngress(c, client, change)
		},
	})
}

func ingressDisable(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "disable", Short: "stop the ingress that `ingress enable` started",
		Long: "External clients can no longer reach any route. The settings and certificates are kept, so\n" +
			"`cluster ingress enable` restores it. A node with an ingress block in its configuration file keeps serving.",
		Example: "cluster ingress disable",
		Flags:   []cli.Flag{&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "do not ask for confirmation"}},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			if !c.Bool("yes") && !c.Confirm("Disable the ingress? Its routes become unreachable.") {
				return errors.New("disable ingress: not confirmed, so nothing was changed: answer y, or pass -yes")
			}
			return changeIngress(c, client, api.IngressChange{Enabled: new(false)})
		},
	})
}

func changeIngress(c *cli.Context, client *api.Client, change api.IngressChange) error {
	if err := client.ChangeIngress(c.Ctx(), change); err != nil {
		return err
	}
	c.Out.Line("Stored the settings. Waiting for the nodes…")
	report, err := ingresssetup.Check(c.Ctx(), client)
	if err != nil {
		return err
	}
	c.Out.Line("%s", termfmt.OneLine(report.Summary))
	if report.Settings.Enabled {
		c.Out.Line("")
		printSettings(c.Out, report.Settings)
	}
	printList(c.Out, "Checked", report.Passed)
	printList(c.Out, "URLs", report.URLs)
	printList(c.Out, "Notes", report.Notes)
	printList(c.Out, "Left to do", report.Todo)
	printList(c.Out, "Failed", report.Failures)
	if len(report.Failures) > 0 {
		return errors.New("the settings are stored, but not fully in effect: fix what failed, and run the command again")
	}
	return nil
}

func printSettings(o *cli.Output, s api.IngressSettings) {
	var pairs []cli.Pair
	for _, row := range ingresssetup.Describe(s) {
		pairs = append(pairs, cli.Pair{Key: row.Name, Value: termfmt.OneLine(row.Value)})
	}
	o.Pairs(pairs)
}

func printList(o *cli.Output, title string, items []string) {
	if len(items) == 0 {
		return
	}
	o.Line("\n%s", o.Bold(title))
	for _, item := range items {
		o.Line("  - %s", termfmt.OneLine(item))
	}
}
