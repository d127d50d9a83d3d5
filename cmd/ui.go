package cmd

import (
	"cmp"
	"context"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func (app *application) ui() *cli.Command {
	return app.newCommand(commandSpec{
		name: "ui", short: "open the web UI, optionally at a job, allocation or node", args: "[ID]", maxArgs: 1,
		long:    "Prints the URL and opens it in a browser, if one is available.",
		example: "cluster ui\ncluster ui web\ncluster ui -no-open 8d3c1f7a",
		flags:   []cli.Flag{&cli.BoolFlag{Name: "no-open", Usage: "print the URL without opening a browser"}},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			path := "/ui/"
			if c.NArg() > 0 {
				if path, err = c.resolvePage(client, c.Args().First()); err != nil {
					return err
				}
			}
			address := pageURL(c.address(), path)
			c.out.Line("%s", address)
			if !c.Bool("no-open") && c.stdinIsTerminal() {
				c.app.openBrowser(c.ctx(), address)
			}
			return nil
		},
	})
}

// pageURL is a page at the agent that commands ask. One that answers at a socket answers browsers at its port.
func pageURL(agent, path string) string {
	first, _, _ := strings.Cut(agent, ", ")
	if strings.HasPrefix(first, "unix:") {
		first = defaultAddress
	}
	return strings.TrimSuffix(first, "/") + path
}

// resolvePage is the page of the job or the node that has the name, else of what has an ID that begins with it: a job, an allocation or a node.
func (c *cmdContext) resolvePage(client *api.Client, input string) (string, error) {
	key, err := c.resolveJob(client, input)
	if err == nil && key.ID == input {
		return api.JobPage(key), nil
	}
	nodes, _, _ := client.Nodes(c.ctx(), api.Query{}) // who may not list them means none
	if slices.ContainsFunc(nodes, func(n api.NodeListStub) bool { return n.Name == input }) {
		id, err := c.resolveNodeID(client, input)
		return api.NodePage(id), err
	}
	if err == nil {
		return api.JobPage(key), nil
	}
	if cluster.CodeOf(err) != cluster.CodeNotFound || strings.Trim(strings.ToLower(input), "0123456789abcdef-") != "" {
		return "", err
	}
	if id, failed := c.resolveAllocID(client, input); failed == nil {
		return api.AllocationPage(id), nil
	}
	id, failed := c.resolveNodeID(client, input)
	if failed != nil {
		return "", err
	}
	return api.NodePage(id), nil
}

// openBrowserTimeout is how long the program that opens a browser may take.
const openBrowserTimeout = 5 * time.Second

// openBrowser shows the address in the person's browser, if there is one that a terminal can open: the address was printed, too.
func (app *application) openBrowser(ctx context.Context, address string) {
	if runtime.GOOS == "linux" && cmp.Or(app.getenv("DISPLAY"), app.getenv("WAYLAND_DISPLAY")) == "" {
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
