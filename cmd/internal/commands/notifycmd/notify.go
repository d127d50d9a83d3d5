// Package notifycmd implements `cluster notify`.
package notifycmd

import (
	"errors"
	"fmt"
	"net/url"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/server/api"
)

// Command returns `cluster notify`.
func Command(app *cli.App) *cli.Command {
	return cli.ParentCommand("notify", "send notifications of problems by webhook, chat, ntfy or email", notifyAdd(app), notifyList(app), notifyTest(app), notifyRemove(app))
}

func notifyAdd(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "add", Short: "add a notification channel", Args: "NAME TYPE URL|@FILE|-", MinArgs: 3, MaxArgs: 3,
		Long: "TYPE is webhook, slack, discord, ntfy, email or heartbeat. A channel gets one message when a\n" +
			"problem starts, and one when it ends. A heartbeat gets none: the leader requests its URL\n" +
			"regularly, so that an outside service can notice when the whole cluster is down.\n\n" +
			"An email URL starts with smtp:// (STARTTLS, port 587), smtps:// (TLS, port 465) or\n" +
			"smtp+insecure:// (no TLS, port 25).\n\n" +
			"The URL, the secret and the headers are stored encrypted, and are never shown again. To keep them\n" +
			"out of the shell's history, read them from @FILE, or with - from standard input or a prompt.",
		Example: "cluster notify add team slack @slack-url.txt\n" +
			"cluster notify add -severity critical phone ntfy https://ntfy.sh/my-topic\n" +
			"cluster notify add -to ops@example.org -secret - mail email smtp://alerts@example.org@mail.example.org\n" +
			"cluster notify add watchdog heartbeat https://hc-ping.com/UUID",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "secret", Usage: "the password of the URL's user, or else a bearer token: `TEXT|@FILE|-`"},
			&cli.StringSliceFlag{Name: "header", KeepSpace: true, Usage: "send the HTTP header `'NAME: VALUE'|@FILE` (repeatable)"},
			&cli.StringSliceFlag{Name: "to", Usage: "send email to `ADDRESS` (repeatable)"},
			&cli.StringFlag{Name: "from", Usage: "send email from `ADDRESS` (default: the URL's user, or else the first recipient)"},
			&cli.StringFlag{Name: "severity", Usage: "send only problems of at least `LEVEL` warning or critical (default: warning)"},
			&cli.DurationFlag{Name: "delay", Usage: "wait until a problem has lasted, or has been gone, for `DURATION` (default: 1m)"},
			&cli.DurationFlag{Name: "interval", Usage: "send a heartbeat every `DURATION` (default: 1m)"},
			&cli.StringFlag{Name: "label", Usage: "start each title with `TEXT`, such as the cluster's name"},
			&cli.StringFlag{Name: "receiver-ca", Usage: "verify the receiver with the CA certificate `FILE`"},
			&cli.BoolFlag{Name: "replace", Usage: "replace all settings of an existing channel, and keep its undelivered messages"},
		},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			name := c.Args().First()
			if name == "" { // the request would match no route, as on an old server
				return errors.New("add notification channel: the name is empty")
			}
			channel, err := readChannel(c)
			if err != nil {
				return err
			}
			if err := client.PutChannel(c.Ctx(), name, channel, c.Bool("replace")); err != nil {
				return explainMissingNotify(err)
			}
			c.Out.Line("Stored notification channel %q. Test it with `cluster notify test %s`", name, name)
			return nil
		},
	})
}

// readChannel returns the channel that the command line describes.
func readChannel(c *cli.Context) (channel api.ChannelRequest, err error) {
	channel.ChannelSettings = api.ChannelSettings{Type: api.ChannelType(c.Args().Get(1)), Label: c.String("label"), Severity: api.Severity(c.String("severity")),
		Delay: api.TextDuration(c.Duration("delay")), Interval: api.TextDuration(c.Duration("interval")), From: c.String("from"), To: c.StringSlice("to")}
	for _, flag := range []string{"delay", "interval"} {
		if c.IsSet(flag) && c.Duration(flag) == 0 { // the API would take it for the default
			return channel, fmt.Errorf("read flag -%s: it must be between 1s and 24h", flag)
		}
	}
	if c.Args().Get(2) == "-" && c.String("secret") == "-" && !c.StdinIsTerminal() {
		return channel, errors.New("read flag -secret: the URL is already read from standard input: use @FILE for one of them")
	}
	if channel.URL, err = cli.ReadCredential(c, "URL", c.Args().Get(2)); err != nil {
		return channel, err
	}
	secret := c.String("secret")
	if to, err := url.Parse(channel.URL); err == nil && !c.IsSet("secret") && to.User != nil && c.StdinIsTerminal() {
		if _, hasPassword := to.User.Password(); !hasPassword {
			secret = "-"
		}
	}
	if secret != "" || c.IsSet("secret") {
		if channel.Secret, err = cli.ReadCredential(c, "secret", secret); err != nil {
			return channel, err
		}
	}
	if file := c.String("receiver-ca"); file != "" {
		if channel.CA, err = cli.ReadCredential(c, "CA certificate", "@"+file); err != nil {
			return channel, err
		}
	}
	channel.Headers, err = readHeaders(c)
	return channel, err
}

func readHeaders(c *cli.Context) (map[string]string, error) {
	headers := map[string]string{}
	for _, spec := range c.StringSlice("header") {
		text, err := cli.ReadCredential(c, "header", spec)
		if err != nil {
			return nil, err
		}
		for line := range strings.Lines(text) {
			name, value, found := strings.Cut(line, ":")
			if !found {
				return nil, errors.New("read flag -header: expected NAME: VALUE")
			}
			headers[strings.TrimSpace(name)] = strings.TrimSpace(value)
		}
	}
	return headers, nil
}

// explainMissingNotify explains the response of a server that lacks the routes.
func explainMissingNotify(err error) error {
	if cluster.CodeOf(err) == cluster.CodeNotFound {
		return errors.New("manage notifications: a server runs a version that does not support them: upgrade it with `cluster upgrade`")
	}
	return err
}

func notifyList(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "list", Short: "list notification channels and their failed deliveries", Example: "cluster notify list", Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			channels, err := client.Channels(c.Ctx(), api.Query{})
			switch {
			case err != nil:
				return explainMissingNotify(err)
			case c.WantsStructured():
				return c.PrintStructured(channels)
			case len(channels) == 0:
				c.Out.Line("No notification channels: add one with `cluster notify add`")
			default:
				printChannels(c, channels)
			}
			return nil
		},
	})
}

func printChannels(c *cli.Context, channels []api.Channel) {
	rows := [][]string{{"Name", "Type", "Receiver", "Sends", "Status", "Last Delivery", "Queued", "Dropped"}}
	for _, ch := range channels {
		sends, status, last := fmt.Sprintf("all after %s", ch.Delay), "ok", "never"
		if ch.Severity == api.SeverityCritical {
			sends = fmt.Sprintf("critical after %s", ch.Delay)
		}
		if ch.LastDelivery.IsZero() {
			status = "untested"
		} else {
			last = c.Out.Since(ch.LastDelivery)
		}
		if ch.Type == api.ChannelHeartbeat { // successful heartbeats are not recorded
			sends, last = fmt.Sprintf("every %s", ch.Interval), "-"
		}
		if ch.Error != "" {
			status = "failing"
		}
		rows = append(rows, []string{ch.Name, string(ch.Type), ch.Receiver, sends, status, last, strconv.Itoa(ch.Queued), strconv.Itoa(ch.Dropped)})
	}
	c.Out.Table(rows)
	for _, ch := range channels {
		if ch.Error == "" {
			continue
		}
		c.Out.Line("\n%s started failing %s: %s", ch.Name, c.Out.Since(ch.FailingSince), termfmt.OneLine(ch.Error))
		if wait := ch.NextAttempt.Sub(c.Out.Now()); wait > 0 {
			c.Out.Line("The next attempt is in %s, or after a successful `cluster notify test %s`", termfmt.Duration(wait), ch.Name)
		}
	}
}

func notifyTest(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "test", Short: "send a test message to a channel", Args: "NAME", MinArgs: 1, MaxArgs: 1, Example: "cluster notify test team",
		Long: "The leader sends it, as it does all messages. The exit status is 1 if the receiver does not accept it.",
		Run:  cli.DeleteAction((*api.Client).TestChannel, "The receiver of channel %q has accepted the test message"),
	})
}

func notifyRemove(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "remove", Short: "remove a notification channel", Args: "NAME", MinArgs: 1, MaxArgs: 1, Example: "cluster notify remove team",
		Run: cli.DeleteAction((*api.Client).DeleteChannel, "Removed notification channel %q"),
	})
}
