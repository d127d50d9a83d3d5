package agentcmd

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"strings"

	"github.com/cluster/cluster/agent/gateway"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
)

// GatewayProcess returns the hidden command that runs as the task of a Connect gateway.
func GatewayProcess(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "gateway", Short: "run the proxy of a job's gateway (started by the cluster)", Args: "SERVICE=ADDRESS…", MaxArgs: -1, NoAgent: true, Hidden: true,
		Long:    `The listeners are read from $GATEWAY_LISTENERS, such as {"Listeners":[{"Port":8080,"Protocol":"tcp","Services":[{"Name":"web"}]}]}.`,
		Example: "cluster gateway web=127.0.0.1:8081",
		Run:     serveGateway,
	})
}

func serveGateway(c *cli.Context) error {
	g := gateway.Config{Services: map[string]string{}, Log: slog.New(slog.NewTextHandler(c.App.Stderr, nil))}
	listeners, services := c.App.Getenv(cluster.GatewayListeners), c.Args().Slice()
	if listeners == "" && len(services) > 0 { // jobs from older versions pass them as the first argument
		listeners, services = services[0], services[1:]
	}
	if listeners != "" {
		if err := json.Unmarshal([]byte(listeners), &g.Ingress); err != nil {
			return fmt.Errorf("read listeners: %w", err)
		}
	}
	for _, service := range services {
		name, address, _ := strings.Cut(service, "=")
		g.Services[name] = address
	}
	for _, l := range g.Ingress.Listeners {
		for _, s := range l.Services {
			if g.Services[s.Name] == "" {
				return fmt.Errorf("read listeners: no address for service %q", s.Name)
			}
		}
		if len(l.Services) == 0 {
			return fmt.Errorf("read listeners: port %d has no service", l.Port)
		}
	}
	g.Listening = func() {
		if err := gateway.DropPrivileges(); err != nil {
			g.Log.Warn("cannot drop the gateway's privileges", "err", err)
		}
	}
	return gateway.Serve(c.Ctx(), g)
}
