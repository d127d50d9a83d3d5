// This file implements `cluster monitor`, which streams an agent's log.

package statuscmd

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/server/api"
)

// Monitor returns `cluster monitor`.
func Monitor(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "monitor", Short: "stream an agent's logs", Args: "[NODE]", MaxArgs: 1,
		Long: "Streams new log messages of the local agent, or of any node, until interrupted. The level can be\n" +
			"more verbose than the agent's own, and the stream reconnects after an agent restart. For earlier\n" +
			"messages, see the host's log, such as `journalctl -u cluster`.",
		Example: "cluster monitor\ncluster monitor -log-level debug box-2\ncluster monitor -server-id leader",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "log-level", Value: "info", Usage: "minimum log `LEVEL`: debug, info, warn or error (default: info)"},
			&cli.StringFlag{Name: "node-id", Usage: "stream the logs of `NODE`"},
			&cli.StringFlag{Name: "server-id", Usage: "stream the logs of the server with this `ID` or name, or of the leader with leader"},
			&cli.BoolFlag{Name: "json", Usage: "print log messages as JSON"},
		},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			node := c.String("node-id")
			if c.NArg() == 1 {
				if node != "" {
					return errors.New("stream logs: specify the node only once")
				}
				node = c.Args().First()
			}
			if node != "" && c.String("server-id") != "" {
				return errors.New("stream logs: -node-id cannot be combined with -server-id")
			}
			q := api.MonitorQuery{Server: c.String("server-id"), Level: c.String("log-level"), JSON: c.Bool("json")}
			if node != "" {
				id, err := resolve.NodeID(c, client, node)
				if err != nil {
					return err
				}
				q.Node = id.String()
			}
			return streamWithRetry(c.Ctx(), func() (bool, error) { return readLog(c, client, q) })
		},
	})
}

// readLog prints an agent's log until the stream ends, and then returns io.EOF. That happens when
// the agent stops or is replaced, as on every configuration reload. It reports whether the stream
// started.
func readLog(c *cli.Context, client *api.Client, q api.MonitorQuery) (started bool, err error) {
	body, err := client.Monitor(c.Ctx(), q)
	if err != nil {
		return false, err
	}
	defer body.Close()
	lines := bufio.NewReader(body)
	for {
		line, err := lines.ReadString('\n')
		if line != "" {
			c.Out.Text(strings.TrimSuffix(line, "\n"))
		}
		if err == nil {
			continue
		}
		if c.Ctx().Err() == nil {
			c.Out.Warn("the agent stopped or is restarting: until it is reachable again, its messages appear only in the host's log")
		}
		return true, fmt.Errorf("stream logs: the agent stopped: %w", io.EOF)
	}
}
