// This file implements `cluster compose config`.

package composecmd

import "github.com/cluster/cluster/cmd/internal/cli"

func composeConfig(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "config", Short: "check a project, and print it with its files merged and its variables resolved", NoAgent: true,
		Long:    "As with Docker Compose, the output has the values of env_file and of interpolated variables.",
		Example: "cluster compose config\ncluster compose -f compose.yaml -f prod.yaml config -q",
		Flags: composeFlags(&cli.BoolFlag{Name: "quiet", Aliases: []string{"q"}, Usage: "only check the project"},
			&cli.BoolFlag{Name: "services", Usage: "print only the names of the services"}),
		Run: func(c *cli.Context) error {
			p, _, _, err := translateOffline(c, composeOptions(c))
			if err != nil || c.Bool("quiet") {
				return err
			}
			if c.Bool("services") {
				for _, name := range p.source.ServiceNames() {
					c.Out.Line("%s", name)
				}
				return nil
			}
			text, err := p.source.YAML()
			if err == nil {
				_, err = c.App.Stdout.Write(text)
			}
			return err
		},
	})
}
