// This file implements `cluster monitor`, which streams an agent's log.

package cmd

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/cluster/cluster/server/api"
)

func (app *application) monitorCommand() *cli.Command {
	return app.newCommand(commandSpec{
		name: "monitor", short: "stream an agent's logs", args: "[NODE]", maxArgs: 1,
		long: "Streams new log messages of the local agent, or of any node, until interrupted. The level can be\n" +
			"more verbose than the agent's own, and the stream reconnects after an agent restart. For earlier\n" +
			"messages, see the host's log, such as `journalctl -u cluster`.",
		example: "cluster monitor\ncluster monitor -log-level debug box-2\ncluster monitor -server-id leader",
		flags: []cli.Flag{
			&cli.StringFlag{Name: "log-level", Value: "info", Usage: "minimum log `LEVEL`: debug, info, warn or error (default: info)"},
			&cli.StringFlag{Name: "node-id", Usage: "stream the logs of `NODE`"},
			&cli.StringFlag{Name: "server-id", Usage: "stream the logs of the server with this `ID` or name, or of the leader with leader"},
			&cli.BoolFlag{Name: "json", Usage: "print log messages as JSON"},
		},
		run: func(c *cmdContext) error {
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
			client, err := c.client()
			if err != nil {
				return err
			}
			q := api.MonitorQuery{Server: c.String("server-id"), Level: c.String("log-level"), JSON: c.Bool("json")}
			if node != "" {
				id, err := c.resolveNodeID(client, node)
				if err != nil {
					return err
				}
				q.Node = id.String()
			}
			return streamWithRetry(c.ctx(), func() (bool, error) { return c.readLog(client, q) })
		},
	})
}

// readLog prints an agent's log until the stream ends, and then returns io.EOF. That happens when
// the agent stops or is replaced, as on every configuration reload. It reports whether the stream
// started.
func (c *cmdContext) readLog(client *api.Client, q api.MonitorQuery) (started bool, err error) {
	body, err := client.Monitor(c.ctx(), q)
	if err != nil {
		return false, err
	}
	defer body.Close()
	lines := bufio.NewReader(body)
	for {
		line, err := lines.ReadString('\n')
		if line != "" {
			c.out.Text(strings.TrimSuffix(line, "\n"))
		}
		if err == nil {
			continue
		}
		if c.ctx().Err() == nil {
			c.out.Warn("the agent stopped or is restarting: until it is reachable again, its messages appear only in the host's log")
		}
		return true, fmt.Errorf("stream logs: the agent stopped: %w", io.EOF)
	}
}
