// Package setupcmd implements `cluster init` and `cluster node add`.
package setupcmd

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/commands/setupcmd/sshsetup"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/cmd/internal/transfer"
	"github.com/cluster/cluster/server/api"
)

// setupHelp describes the hosts of both commands.
const setupHelp = "A host needs Linux, systemd, and root or sudo. It is reached with your own ssh, so ~/.ssh/config\n" +
	"applies. For another port, write ssh://USER@HOST:PORT. The host is checked before it is changed,\n" +
	"and another cluster's data is never overwritten. You can run the command again at any time, for\n" +
	"example after an interruption or with another -config.\n\n" +
	"The running binary is installed if it matches the host's architecture. Otherwise pass -version\n" +
	"to download a release and verify its signature, or -binary with a Linux build, such as that of\n" +
	"`make bin/cluster-linux-arm64`."

func setupFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "binary", Usage: "install this `FILE|DIR`; DIR holds one binary per architecture (default: this program)"},
		&cli.StringFlag{Name: "version", Usage: "download and install the release `VERSION` for each host's architecture"},
		&cli.StringSliceFlag{Name: "config", KeepSpace: true, Usage: "also install this agent configuration `FILE` in /etc/cluster.d (repeatable)"},
		&cli.StringFlag{Name: "name", Usage: "`NAME` of the node (default: the hostname, made unique)"},
		&cli.StringFlag{Name: "advertise", Usage: "`ADDRESS` at which other nodes reach the host: an IP address, a hostname or an interface such as eth1"},
		&cli.StringFlag{Name: "identity", Aliases: []string{"i"}, Usage: "private key `FILE` for ssh"},
		&cli.StringFlag{Name: "ssh-config", Usage: "configuration `FILE` for ssh (default: ~/.ssh/config)"},
		&cli.StringFlag{Name: "sudo-password-file", Usage: "read the sudo password from `FILE|-` instead of prompting for it"},
		&cli.DurationFlag{Name: "timeout", Value: 2 * time.Minute, Usage: "wait `DURATION` for each agent to become healthy (default: 2m)"},
		cli.JSONFlag(),
	}
}

// setupResult is the result for one host, as -json prints it.
type setupResult struct {
	Host   string // as on the command line
	ID     cluster.ID
	Name   string
	Server bool
	Added  bool // false if the host was a node already
}

// setupRequest returns the part of a request that the shared flags determine.
func setupRequest(c *cli.Context) (sshsetup.Request, error) {
	r := sshsetup.Request{Name: c.String("name"), Advertise: c.String("advertise"), Config: map[string]string{}}
	if c.Duration("timeout") <= 0 {
		return r, errors.New("read flag -timeout: expected a duration such as 2m")
	}
	for _, file := range c.StringSlice("config") {
		text, err := os.ReadFile(file)
		if err != nil {
			return r, fmt.Errorf("read flag -config: %w", err)
		}
		name := filepath.Base(file)
		if _, found := r.Config[name]; found {
			return r, fmt.Errorf("read flag -config: two files are named %s: rename one", name)
		}
		r.Config[name] = string(text)
	}
	return r, r.Validate()
}

func setupConfig(c *cli.Context, source *binarySource) (sshsetup.Config, error) {
	password, err := sudoPasswordSource(c)
	return sshsetup.Config{
		SSH:      sshsetup.SSHOptions{ConfigFile: c.String("ssh-config"), IdentityFile: c.String("identity"), Stderr: c.App.Stderr, SudoPassword: password},
		Binary:   func(arch string) (sshsetup.Binary, error) { return source.binary(c, arch) },
		Progress: func(host sshsetup.Destination, text string) { setupLine(c, "%s: %s", host, text) },
		Meter: func(from io.Reader) (io.Reader, func()) {
			bar := transfer.NewProgressBar(c, "uploaded")
			return bar.Reader(from), bar.Clear
		},
	}, err
}

// setupLine prints a line of progress, which -json moves to standard error.
func setupLine(c *cli.Context, format string, args ...any) {
	if c.WantsStructured() {
		fmt.Fprintln(c.Out.ErrOut, termfmt.Printable(fmt.Sprintf(format, args...)))
		return
	}
	c.Out.Line(format, args...)
}

// sudoPasswordSource returns a function that supplies the password of -sudo-password-file once per
// host, or else prompts for one. A typed password is never tried on another host.
func sudoPasswordSource(c *cli.Context) (func(sshsetup.Destination, int) (string, error), error) {
	if file := c.String("sudo-password-file"); file != "" {
		password, err := cli.ReadText(c, file)
		return func(_ sshsetup.Destination, attempt int) (string, error) {
			if attempt > 0 {
				return "", errors.New("sudo rejected the password of -sudo-password-file")
			}
			return password, nil
		}, err
	}
	return func(host sshsetup.Destination, attempt int) (string, error) {
		if !c.StdinIsTerminal() {
			return "", errors.New("sudo needs a password: run the command in a terminal, or pass -sudo-password-file")
		}
		if attempt > 0 {
			fmt.Fprintln(c.App.Stderr, "The password was rejected.")
		}
		return c.PromptSecret(fmt.Sprintf("sudo password for %s: ", host))
	}, nil
}

// startHost installs and starts the agent of a prepared host, and waits until it is healthy.
func startHost(c *cli.Context, host *sshsetup.Host, r sshsetup.Request, joinToken string) (*api.ClusterView, setupResult, error) {
	if err := host.Start(r, joinToken); err != nil {
		return nil, setupResult{}, err
	}
	view, err := host.Finish(c.Ctx(), c.Duration("timeout"))
	if err != nil {
		return nil, setupResult{}, err
	}
	role, state := "client", "is ready"
	if view.Server {
		role = "server"
	}
	if host.IsMember() {
		state = "is already in the cluster"
	}
	setupLine(c, "%s: %s %s (%s) %s", host, role, view.Name, view.Node.Short(), state)
	return view, setupResult{Host: host.String(), ID: view.Node, Name: view.Name, Server: view.Server, Added: !host.IsMember()}, nil
}

// ownServerView returns the responding agent's entry in its view, which is zero for a client.
func ownServerView(view *api.ClusterView) api.ServerView {
	if i := slices.IndexFunc(view.Servers, func(s api.ServerView) bool { return s.ID == view.Node }); i >= 0 {
		return view.Servers[i]
	}
	return api.ServerView{}
}

// appendNew appends the values that the list does not have yet.
func appendNew(list []string, values ...string) []string {
	for _, value := range values {
		if value != "" && !slices.Contains(list, value) {
			list = append(list, value)
		}
	}
	return list
}
