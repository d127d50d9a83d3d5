// This file implements `cluster ui`, which opens the web UI.

package logincmd

import (
	"cmp"
	"context"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/server/api"
)

// UI returns `cluster ui`.
func UI(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "ui", Short: "open the web UI, optionally at a job, allocation or node", Args: "[ID]", MaxArgs: 1,
		Long:    "Prints the URL and opens it in a browser, if one is available.",
		Example: "cluster ui\ncluster ui web\ncluster ui -no-open 8d3c1f7a",
		Flags:   []cli.Flag{&cli.BoolFlag{Name: "no-open", Usage: "print the URL without opening a browser"}},
		RunWithClient: func(c *cli.Context, client *api.Client) (err error) {
			path := "/ui/"
			if c.NArg() > 0 {
				if path, err = resolvePage(c, client, c.Args().First()); err != nil {
					return err
				}
			}
			address := pageURL(c.Address(), path)
			c.Out.Line("%s", address)
			if !c.Bool("no-open") && c.StdinIsTerminal() {
				openBrowser(c.App, c.Ctx(), address)
			}
			return nil
		},
	})
}

// pageURL returns the URL of a web UI page on the agent. For a Unix socket it uses the default HTTP
// address.
func pageURL(agent, path string) string {
	first, _, _ := strings.Cut(agent, ", ")
	if strings.HasPrefix(first, "unix:") {
		first = cli.DefaultAddress
	}
	return strings.TrimSuffix(first, "/") + path
}

// resolvePage returns the page of the job or node with the given name, or else of the job,
// allocation or node with that ID prefix.
func resolvePage(c *cli.Context, client *api.Client, input string) (string, error) {
	key, err := resolve.Job(c, client, input)
	if err == nil && key.ID == input {
		return api.JobPage(key), nil
	}
	nodes, _, _ := client.Nodes(c.Ctx(), api.Query{}) // without permission to list nodes, none matches
	if slices.ContainsFunc(nodes, func(n api.NodeListStub) bool { return n.Name == input }) {
		id, err := resolve.NodeID(c, client, input)
		return api.NodePage(id), err
	}
	if err == nil {
		return api.JobPage(key), nil
	}
	if cluster.CodeOf(err) != cluster.CodeNotFound || strings.Trim(strings.ToLower(input), "0123456789abcdef-") != "" {
		return "", err
	}
	if id, failed := resolve.AllocID(c, client, input); failed == nil {
		return api.AllocationPage(id), nil
	}
	id, failed := resolve.NodeID(c, client, input)
	if failed != nil {
		return "", err
	}
	return api.NodePage(id), nil
}

// openBrowserTimeout limits the command that opens a browser.
const openBrowserTimeout = 5 * time.Second

// openBrowser opens the URL in the user's browser, if possible. It ignores errors, because the URL
// is also printed.
func openBrowser(app *cli.App, ctx context.Context, address string) {
	if runtime.GOOS == "linux" && cmp.Or(app.Getenv("DISPLAY"), app.Getenv("WAYLAND_DISPLAY")) == "" {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, openBrowserTimeout)
	defer cancel()
	opener := map[string][]string{"darwin": {"open"}, "windows": {"rundll32", "url.dll,FileProtocolHandler"}}[runtime.GOOS]
	if opener == nil {
		opener = []string{"xdg-open"}
	}
	_ = exec.CommandContext(ctx, opener[0], append(opener[1:], address)...).Run()
}
