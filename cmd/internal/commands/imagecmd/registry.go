// This file implements `cluster registry`.

package imagecmd

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/internal/text/registryhost"
	"github.com/cluster/cluster/server/api"
)

// Registry returns `cluster registry`.
func Registry(app *cli.App) *cli.Command {
	return cli.ParentCommand("registry", "manage the credentials for private image registries", registryLogin(app), registryList(app), registryLogout(app))
}

func registryArg(c *cli.Context) (string, error) {
	return registryhost.Parse(cmp.Or(c.Args().First(), registryhost.DockerHub))
}

// explainOldServer explains the response of a server that lacks the routes.
func explainOldServer(err error) error {
	if cluster.ReasonOf(err) == cluster.ErrorUnknownRoute {
		return errors.New("manage registry logins: a server runs a version that does not support them: upgrade it with `cluster upgrade`")
	}
	return err
}

func registryLogin(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "login", Short: "store a registry's credentials for a namespace", Args: "[REGISTRY]", MaxArgs: 1,
		Long: "A node verifies the credentials, and the servers store them encrypted. All nodes use them for the namespace's pulls, " +
			"builds and image updates, and no command shows them. The default registry is Docker Hub.",
		Example: "cluster registry login ghcr.io\ncluster registry login -username ci -password-stdin git.example.org < token.txt",
		Flags: []cli.Flag{&cli.StringFlag{Name: "username", Aliases: []string{"u"}, Usage: "log in as `USER`"},
			&cli.BoolFlag{Name: "password-stdin", Usage: "read the password or access token from standard input"}},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			registry, err := registryArg(c)
			if err != nil {
				return err
			}
			credentials, err := readRegistryCredentials(c)
			if err != nil {
				return err
			}
			response, err := client.LogInToRegistry(c.Ctx(), registry, credentials)
			if err != nil {
				return explainOldServer(err)
			}
			c.Out.Line("Logged in to %s for namespace %q", response.Registry, c.Namespace(cluster.DefaultNamespace))
			if len(response.OldNodes) > 0 {
				c.Out.Warn("these nodes are too old to use the login, so their pulls can fail: %s; upgrade them with `cluster upgrade`", strings.Join(response.OldNodes, ", "))
			}
			return nil
		},
	})
}

func readRegistryCredentials(c *cli.Context) (found api.RegistryCredentials, err error) {
	found.Username = c.String("username")
	if !c.StdinIsTerminal() && (found.Username == "" || !c.Bool("password-stdin")) {
		return found, errors.New("cannot prompt for the credentials without a terminal: use -username USER and -password-stdin")
	}
	if found.Username == "" {
		fmt.Fprint(c.App.Stderr, "Username: ")
		if found.Username = strings.TrimSpace(cli.ReadLine(c.Stdin())); found.Username == "" {
			return found, errors.New("read the user name: it is empty")
		}
	}
	found.Password, err = cli.ReadCredential(c, "password or access token", "-")
	return found, err
}

func registryList(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "list", Short: "list the registries that have credentials", Example: "cluster registry list -namespace '*'",
		Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			if c.WantsStructured() {
				return c.PrintAPIObject(client, api.RegistriesList.Path, api.Query{})
			}
			logins, _, err := client.Registries(c.Ctx(), api.Query{})
			if err != nil {
				return explainOldServer(err)
			}
			if len(logins) == 0 {
				c.Out.Line("No registry logins")
				return nil
			}
			rows := [][]string{{"Registry", "Namespace", "Logged In"}}
			for _, login := range logins {
				rows = append(rows, []string{login.Registry, login.Namespace, c.Out.Ago(login.ModifyTime)})
			}
			c.Out.Table(rows)
			return nil
		},
	})
}

func registryLogout(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "logout", Short: "delete a namespace's credentials for a registry", Args: "[REGISTRY]", MaxArgs: 1,
		Long: "Running services keep their images. The default registry is Docker Hub.", Example: "cluster registry logout ghcr.io",
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			registry, err := registryArg(c)
			if err == nil {
				err = explainOldServer(client.LogOutOfRegistry(c.Ctx(), registry))
			}
			if err == nil {
				c.Out.Line("Logged out of %s for namespace %q", registry, c.Namespace(cluster.DefaultNamespace))
			}
			return err
		},
	})
}
