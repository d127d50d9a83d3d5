// This file implements `cluster login` and `logout`, and the saved login.

package cmd

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/termfmt"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/link"
	"github.com/urfave/cli/v2"
	"golang.org/x/term"
)

// loginFile returns the path of the saved login, or "" if the environment has no home directory.
func (app *application) loginFile() string {
	dir := app.getenv("XDG_CONFIG_HOME")
	if home := cmp.Or(app.getenv("HOME"), app.getenv("USERPROFILE")); !filepath.IsAbs(dir) && home != "" {
		dir = filepath.Join(home, ".config")
	}
	if !filepath.IsAbs(dir) {
		return ""
	}
	return filepath.Join(dir, "cluster", "login")
}

// savedLogin returns the user's saved login. It returns nil if there is none, or if this command
// selects an agent explicitly.
func (c *cmdContext) savedLogin() (*link.Login, error) {
	file := c.app.loginFile()
	if file == "" || c.localAgent || c.Bool("self") || c.setting("address", "ADDR", "") != "" {
		return nil, nil
	}
	text, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read saved login: %w", err)
	}
	login, err := link.ParseLoginFile(string(text))
	if err != nil {
		return nil, fmt.Errorf("%w; run `cluster logout` to remove the saved login (%s)", err, file)
	}
	login, err = c.withClientCert(login)
	return &login, err
}

// withClientCert adds to the login the client certificate from the flags or the environment, if
// any.
func (c *cmdContext) withClientCert(login link.Login) (_ link.Login, err error) {
	certificate, key := c.setting("client-cert", "CLIENT_CERT", ""), c.setting("client-key", "CLIENT_KEY", "")
	if certificate == "" {
		return login, nil
	}
	if login.CertFile, err = filepath.Abs(certificate); err == nil { // the login is used from any directory
		login.KeyFile, err = filepath.Abs(cmp.Or(key, certificate))
	}
	return login, err
}

func (app *application) loginCommand() *cli.Command {
	return app.newCommand(commandSpec{
		name: "login", short: "log in to a cluster with a login token or an identity provider", args: "[STRING|-]", maxArgs: 1,
		long: "`cluster access add` prints a login token (STRING). It contains the servers' addresses, the data\n" +
			"to verify their identity, and an ACL token, so treat it like a password. With -, it is read from\n" +
			"standard input, which hides it from other users of this host.\n\n" +
			"The login is saved in ~/.config/cluster/login, readable only by you. All commands then use that\n" +
			"cluster until `cluster logout`, unless -address or CLUSTER_ADDR is set. If the servers require a\n" +
			"client certificate, pass -client-cert and -client-key; they are saved with the login.\n\n" + providerLoginHelp,
		example: "cluster login - < string\ncluster login -method sso\ncluster login -method ci -login-token @token",
		flags:   signInFlags(),
		run: func(c *cmdContext) error {
			text := c.Args().First()
			if text == "" {
				return c.signInToCurrentCluster()
			}
			if text == "-" {
				var err error
				if text, err = c.readLoginToken(); err != nil {
					return fmt.Errorf("read login: %w", err)
				}
			}
			login, err := link.ParseLogin(text)
			if err == nil {
				login, err = c.withClientCert(login)
			}
			if err != nil {
				return err
			}
			return c.completeLogin(login)
		},
	})
}

// readLoginToken prompts for the login token without echo on a terminal, and otherwise reads all of
// standard input.
func (c *cmdContext) readLoginToken() (string, error) {
	if !c.stdinIsTerminal() {
		return readText(c, "-")
	}
	return c.promptSecret("Paste the login token and press Enter (input is hidden): ")
}

// stdinIsTerminal reports whether the user can be prompted.
func (c *cmdContext) stdinIsTerminal() bool {
	f, ok := c.app.stdin.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// promptSecret prompts for a line without echo.
func (c *cmdContext) promptSecret(prompt string) (string, error) {
	fmt.Fprint(c.app.stderr, prompt)
	text, err := c.readPassword(c.app.stdin.(*os.File))
	fmt.Fprintln(c.app.stderr)
	return string(text), err
}

// completeLogin verifies the login's token, or obtains one from an identity provider if it has
// none, and saves the login.
func (c *cmdContext) completeLogin(login link.Login) error {
	client, err := api.New(api.Config{Address: "https://" + login.Addresses[0], Token: login.Secret, HTTP: &http.Client{Transport: login.Transport()}})
	if err != nil {
		return err
	}
	defer client.Close()
	var token *cluster.ACLToken
	given := login.Secret != ""
	if !given {
		if token, err = c.signIn(client); err == nil {
			login.Secret = token.SecretID
		}
	} else {
		token, _, err = client.Token(c.ctx(), "self", api.Query{})
	}
	if cluster.CodeOf(err) == cluster.CodeForbidden && given { // a forbidden error would get a hint about the wrong token
		return cluster.Errorf(cluster.CodeRejected, "log in: %w: ask a cluster administrator for a new login token", err)
	}
	if err != nil {
		return fmt.Errorf("log in: %w", err)
	}
	if err := c.app.saveLogin(login); err != nil {
		return fmt.Errorf("save login: %w", err)
	}
	if c.wantsStructured() {
		return c.printStructured(token)
	}
	c.out.Line("Logged in to %s as %s", strings.Join(login.Addresses, ", "), tokenLabel(token))
	if login.Namespace != "" {
		c.out.Line("The default namespace is %s; override it with -namespace or CLUSTER_NAMESPACE", termfmt.Printable(login.Namespace))
	}
	if token.ExpirationTime != nil {
		c.out.Line("The login expires %s", c.out.Timestamp(token.ExpirationTime.UnixNano()))
	}
	if other := cmp.Or(c.app.getenv("CLUSTER_ADDR"), c.app.getenv("NOMAD_ADDR")); other != "" {
		c.out.Warn("commands still use the agent at %s, which is set in the environment: unset CLUSTER_ADDR and NOMAD_ADDR", other)
	}
	return nil
}

// saveLogin saves the login for all later commands.
func (app *application) saveLogin(login link.Login) error {
	file := app.loginFile()
	if file == "" {
		return errors.New("no home directory: set HOME or XDG_CONFIG_HOME")
	}
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return err
	}
	return link.WriteFile(file, []byte(login.FileContent()))
}

// tokenLabel returns the token's name, or else its accessor ID.
func tokenLabel(t *cluster.ACLToken) string { return cmp.Or(t.Name, t.AccessorID) }

func (app *application) logout() *cli.Command {
	return app.newCommand(commandSpec{
		name: "logout", short: "remove the saved login", noAgent: true,
		long: "The token itself stays valid until an administrator revokes it with\n" +
			"`cluster access remove NAME`.",
		example: "cluster logout",
		run: func(c *cmdContext) error {
			err := os.Remove(app.loginFile())
			if errors.Is(err, fs.ErrNotExist) {
				c.out.Line("Not logged in")
				return nil
			}
			if err != nil {
				return fmt.Errorf("remove saved login: %w", err)
			}
			c.out.Line("Logged out: commands use the local agent until the next `cluster login`")
			return nil
		},
	})
}
