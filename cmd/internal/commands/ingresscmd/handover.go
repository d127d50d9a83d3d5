// This file implements `cluster ingress handover`.

package ingresscmd

import (
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/server/api"
)

func ingressHandover(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "handover", Short: "let a project claim another project's host name", Args: "HOST PROJECT", MinArgs: 2, MaxArgs: 2,
		Long: "Deploy PROJECT within 24 hours, and then remove the host name from the project that has it now.\n" +
			"The name is served throughout. PROJECT need not exist yet; -namespace is its namespace. To cancel\n" +
			"a handover, name the project that has the host name.",
		Example:       "cluster ingress handover shop.example.org shop-v2",
		RunWithClient: handOverHost,
	})
}

func handOverHost(c *cli.Context, client *api.Client) error {
	h, err := client.HandOverHost(c.Ctx(), api.HandoverRequest{Host: c.Args().Get(0), Project: c.Args().Get(1)}, api.Query{})
	if err != nil {
		return err
	}
	if len(h.From) == 0 {
		c.Out.Line("%s stays with project %q", h.Host, h.To.Name)
		return nil
	}
	c.Out.Line("Project %q may claim %s within 24 hours. Deploy it, and then remove the route from:", h.To.Name, h.Host)
	for _, p := range h.From {
		c.Out.Line("  project %q in namespace %q", p.Name, p.Namespace)
	}
	return nil
}
