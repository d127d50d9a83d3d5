// Package logincmd implements `cluster login`, `cluster logout` and `cluster ui`.
package logincmd

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/display"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/link"
)

// Login returns `cluster login`.
func Login(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "login", Short: "log in to a cluster with a login token or an identity provider", Args: "[STRING|-]", MaxArgs: 1,
		Long: "`cluster access add` prints a login token (STRING). It contains the servers' addresses, the data\n" +
			"to verify their identity, and an ACL token, so treat it like a password. With -, it is read from\n" +
			"standard input, which hides it from other users of this host.\n\n" +
			"The login is saved in ~/.config/cluster/login, readable only by you. All commands then use that\n" +
			"cluster until `cluster logout`, unless -address or CLUSTER_ADDR is set. If the servers require a\n" +
			"client certificate, pass -client-cert and -client-key; they are saved with the login.\n\n" + providerLoginHelp,
		Example: "cluster login - < string\ncluster login -method sso\ncluster login -method ci -login-token @token",
		Flags:   signInFlags(),
		Run: func(c *cli.Context) error {
			text := c.Args().First()
			if text == "" {
				return signInToCurrentCluster(c)
			}
			if text == "-" {
				var err error
				if text, err = readLoginToken(c); err != nil {
					return fmt.Errorf("read login: %w", err)
				}
			}
			login, err := link.ParseLogin(text)
			if err == nil {
				login, err = c.WithClientCert(login)
			}
			if err != nil {
				return err
			}
			return completeLogin(c, login)
		},
	})
}

// readLoginToken prompts for the login token without echo on a terminal, and otherwise reads all of
// standard input.
func readLoginToken(c *cli.Context) (string, error) {
	if !c.StdinIsTerminal() {
		return cli.ReadText(c, "-")
	}
	return c.PromptSecret("Paste the login token and press Enter (input is hidden): ")
}

// completeLogin verifies the login's token, or obtains one from an identity provider if it has
// none, and saves the login.
func completeLogin(c *cli.Context, login link.Login) error {
	client, err := api.New(api.Config{Address: "https://" + login.Addresses[0], Token: login.Secret, HTTP: &http.Client{Transport: login.Transport()}})
	if err != nil {
		return err
	}
	defer client.Close()
	var token *cluster.ACLToken
	given := login.Secret != ""
	if !given {
		if token, err = signIn(c, client); err == nil {
			login.Secret = token.SecretID
		}
	} else {
		token, _, err = client.Token(c.Ctx(), "self", api.Query{})
	}
	if cluster.CodeOf(err) == cluster.CodeForbidden && given { // a forbidden error would get a hint about the wrong token
		return cluster.Errorf(cluster.CodeRejected, "log in: %w: ask a cluster administrator for a new login token", err)
	}
	if err != nil {
		return fmt.Errorf("log in: %w", err)
	}
	if err := c.App.SaveLogin(login); err != nil {
		return fmt.Errorf("save login: %w", err)
	}
	if c.WantsStructured() {
		return c.PrintStructured(token)
	}
	c.Out.Line("Logged in to %s as %s", strings.Join(login.Addresses, ", "), display.TokenLabel(token))
	if login.Namespace != "" {
		c.Out.Line("The default namespace is %s; override it with -namespace or CLUSTER_NAMESPACE", termfmt.Printable(login.Namespace))
	}
	if token.ExpirationTime != nil {
		c.Out.Line("The login expires %s", c.Out.Timestamp(token.ExpirationTime.UnixNano()))
	}
	if other := cmp.Or(c.App.Getenv("CLUSTER_ADDR"), c.App.Getenv("NOMAD_ADDR")); other != "" {
		c.Out.Warn("commands still use the agent at %s, which is set in the environment: unset CLUSTER_ADDR and NOMAD_ADDR", other)
	}
	return nil
}

// Logout returns `cluster logout`.
func Logout(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "logout", Short: "remove the saved login", NoAgent: true,
		Long: "The token itself stays valid until an administrator revokes it with\n" +
			"`cluster access remove NAME`.",
		Example: "cluster logout",
		Run: func(c *cli.Context) error {
			err := os.Remove(app.LoginFile())
			if errors.Is(err, fs.ErrNotExist) {
				c.Out.Line("Not logged in")
				return nil
			}
			if err != nil {
				return fmt.Errorf("remove saved login: %w", err)
			}
			c.Out.Line("Logged out: commands use the local agent until the next `cluster login`")
			return nil
		},
	})
}
