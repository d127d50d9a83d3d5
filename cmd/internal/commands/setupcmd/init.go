// This file implements `cluster init`, which bootstraps a cluster over SSH.

package setupcmd

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/specfile"
	"github.com/cluster/cluster/cmd/internal/commands/setupcmd/sshsetup"
	"github.com/cluster/cluster/cmd/internal/output/display"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/link"
)

// Init returns `cluster init`. Without a host it is Nomad's shortcut for `job init`.
func Init(app *cli.App) *cli.Command {
	hostFlags := append(setupFlags(), &cli.StringFlag{Name: "api-address",
		Usage: "reach the API at `HOST:PORT`, such as the end of a tunnel (default: the address that ssh connects to)"})
	return app.NewCommand(cli.Spec{
		Name: "init", Short: "set up a new cluster on a host over SSH, and log in to it", Args: "USER@HOST", MaxArgs: 1, NoAgent: true,
		Long: "Installs the binary and its systemd units, bootstraps a cluster, enables remote access with\n" +
			"authentication, and saves a login with full access on this computer. Add more hosts with\n" +
			"`cluster node add`.\n\n" + setupHelp + "\n\n" +
			"For a host alias without a user, write ssh://ALIAS. With a file name or no argument, this command\n" +
			"is short for `cluster job init`, to which -docker and -short belong.",
		Example: "cluster init root@203.0.113.7\ncluster init -version 1.3.0 pi@raspberrypi.local\n" +
			"cluster init -advertise eth1 ssh://ubuntu@first.example.com:2222",
		Flags: slices.Concat(hostFlags, specfile.ExampleJobFlags()),
		Run: func(c *cli.Context) error {
			target := c.Args().First()
			if sshsetup.LooksLikeDestination(target) && !c.IsSet("docker") && !c.IsSet("short") {
				return initCluster(c, target)
			}
			for _, f := range hostFlags {
				if name := f.Names()[0]; c.IsSet(name) {
					return fmt.Errorf("read flag -%s: it needs a host, written as USER@HOST or ssh://HOST, and cannot be combined with -docker or -short", name)
				}
			}
			err := specfile.WriteExampleJob(c)
			if err == nil && target != "" && !strings.Contains(target, ".hcl") && !strings.Contains(target, ".nomad") {
				c.Out.Warn("%q was taken as a file name: to set up a host, write USER@HOST or ssh://HOST", cli.TruncateInput(target))
			}
			return err
		},
	})
}

func initCluster(c *cli.Context, target string) error {
	to, err := sshsetup.ParseDestination(target)
	if err != nil {
		return err
	}
	if address := c.String("api-address"); address != "" {
		if host, port, err := net.SplitHostPort(address); err != nil || host == "" || port == "" || len(address) > 255 {
			return fmt.Errorf("read flag -api-address %q: expected HOST:PORT, such as 127.0.0.1:4646", cli.TruncateInput(address))
		}
	}
	request, err := setupRequest(c)
	if err != nil {
		return err
	}
	login, err := previousLogin(c.App)
	if err != nil {
		return err
	}
	request.Bootstrap, request.Authority = true, login.Authority
	source, err := openBinarySource(c)
	if err != nil {
		return err
	}
	defer source.close()
	cfg, err := setupConfig(c, source)
	if err != nil {
		return err
	}
	host, err := sshsetup.Connect(c.Ctx(), cfg, to)
	if err == nil {
		defer host.Close()
		err = host.Prepare(request)
	}
	if err != nil {
		return fmt.Errorf("set up %s: nothing was changed: %w", to, err)
	}
	view, result, err := startHost(c, host, request, "")
	if err != nil {
		return fmt.Errorf("set up %s: %w\nFix the cause, then run this command again", to, err)
	}
	if err := logInThrough(c, host, view, login); err != nil {
		return err
	}
	if c.WantsStructured() {
		return c.PrintStructured(result)
	}
	c.Out.Line("Other nodes will connect to %s. If they cannot reach that address, run this command again with -advertise.", ownServerView(view).Address)
	c.Out.Line("Add nodes with `cluster node add [-server] USER@HOST`.")
	return nil
}

// previousLogin returns the saved login, or the zero Login if there is none. It fails if no login
// could be saved later.
func previousLogin(app *cli.App) (link.Login, error) {
	if app.LoginFile() == "" {
		return link.Login{}, errors.New("find a place for the login: no home directory: set HOME or XDG_CONFIG_HOME")
	}
	text, err := os.ReadFile(app.LoginFile())
	if errors.Is(err, fs.ErrNotExist) {
		return link.Login{}, nil
	}
	var login link.Login
	if err == nil {
		login, err = link.ParseLoginFile(string(text))
	}
	if err != nil {
		return login, fmt.Errorf("read saved login: %w; run `cluster logout` to remove it", err)
	}
	return login, nil
}

// logInThrough saves a login for the host's cluster and tests it. The previous login, which is zero
// or for the same cluster, keeps its token unless the cluster rejects it.
func logInThrough(c *cli.Context, host *sshsetup.Host, view *api.ClusterView, login link.Login) error {
	addresses := appendNew(nil, c.String("api-address"))
	if len(addresses) == 0 {
		addresses = slices.Clone(login.Addresses) // the first may come from an earlier -api-address
	}
	addresses = appendNew(addresses, host.APIAddresses(ownServerView(view).HTTPS)...)
	login.Addresses = appendNew(addresses, login.Addresses...)
	if len(login.Addresses) == 0 {
		return fmt.Errorf("log in: a file in /etc/cluster.d on %s restricts addresses.http to loopback: remove that setting, then run this command again", host)
	}
	token, err := saveAndTestLogin(c, login)
	if login.Secret == "" || cluster.CodeOf(err) == cluster.CodeForbidden {
		var created display.LoginOutput
		if err := host.Query(&created, "access", "add", loginName(), "-may", "everything", "-json"); err != nil {
			return fmt.Errorf("create a login on %s: %w", host, err)
		}
		fresh, parseErr := link.ParseLogin(created.Login)
		if parseErr != nil {
			return fmt.Errorf("create a login on %s: %w", host, parseErr)
		}
		login.Authority, login.Secret, login.Namespace = fresh.Authority, fresh.Secret, ""
		token, err = saveAndTestLogin(c, login)
	}
	if cluster.CodeOf(err) == cluster.CodeUnavailable {
		return fmt.Errorf("the cluster is running and the login is saved, but this computer cannot reach the API at %s: open that TCP port in the host's firewall, "+
			"or forward it (ssh -L 4646:127.0.0.1:4646 %s) and run this command again with -api-address 127.0.0.1:4646", strings.Join(login.Addresses, " or "), host)
	}
	if err != nil {
		return fmt.Errorf("log in: %w", err)
	}
	setupLine(c, "Logged in to %s as %s", login.Addresses[0], display.TokenLabel(token))
	if c.Setting("address", "ADDR", "") != "" {
		c.Out.Warn("commands ignore the login while the environment selects an agent: unset CLUSTER_ADDR and NOMAD_ADDR")
	}
	return nil
}

// saveAndTestLogin saves a login before it tests it, so that a blocked port does not lose the token.
// It does nothing for a login without a secret.
func saveAndTestLogin(c *cli.Context, login link.Login) (*cluster.ACLToken, error) {
	if login.Secret == "" {
		return nil, nil
	}
	if err := c.App.SaveLogin(login); err != nil {
		return nil, fmt.Errorf("save login: %w", err)
	}
	client, err := api.New(api.Config{Address: "https://" + login.Addresses[0], Token: login.Secret, HTTP: &http.Client{Transport: login.Transport()}})
	if err != nil {
		return nil, err
	}
	defer client.Close()
	token, _, err := client.Token(c.Ctx(), "self", api.Query{})
	return token, err
}

// loginName returns a unique name for this computer's token, such as "laptop-k3xq".
func loginName() string {
	hostname, _ := os.Hostname() // on error, the name is generic
	name := regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9-]{0,31}`).FindString(hostname)
	return strings.ToLower(cmp.Or(name, "admin") + "-" + rand.Text()[:4])
}
