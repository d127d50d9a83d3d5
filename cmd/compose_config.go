// This file implements `cluster compose config`.

package cmd

import (
	"github.com/urfave/cli/v2"
)

func (app *application) composeConfig() *cli.Command {
	return app.newCommand(commandSpec{
		name: "config", short: "check a project, and print it with its files merged and its variables resolved", noAgent: true,
		long:    "As with Docker Compose, the output has the values of env_file and of interpolated variables.",
		example: "cluster compose config\ncluster compose -f compose.yaml -f prod.yaml config -q",
		flags: composeFlags(&cli.BoolFlag{Name: "quiet", Aliases: []string{"q"}, Usage: "only check the project"},
			&cli.BoolFlag{Name: "services", Usage: "print only the names of the services"}),
		run: func(c *cmdContext) error {
			p, _, _, err := c.translateOffline(c.composeOptions())
			if err != nil || c.Bool("quiet") {
				return err
			}
			if c.Bool("services") {
				for _, name := range p.source.ServiceNames() {
					c.out.Line("%s", name)
				}
				return nil
			}
			text, err := p.source.YAML()
			if err == nil {
				_, err = c.app.stdout.Write(text)
			}
			return err
		},
	})
}
