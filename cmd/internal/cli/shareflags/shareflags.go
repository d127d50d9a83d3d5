// Package shareflags reads a share's mount options and credentials from the command line.
package shareflags

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/internal/storage/sharespec"
	"github.com/cluster/cluster/server/api"
)

// EnvPassword holds the password of -username.
const EnvPassword = "CLUSTER_SHARE_PASSWORD"

// Help describes shares and credentials, for a command's help.
const Help = "A share is nfs://SERVER/EXPORT, smb://SERVER/SHARE, or a path at which all hosts have mounted the\n" +
	"same file system. For SMB, pass -credentials-file, or -username with the password in\n" +
	EnvPassword + " or at a prompt. Credentials are stored encrypted, and are never shown again."

// Flags returns the flags that Read reads.
func Flags() []cli.Flag {
	return []cli.Flag{
		&cli.StringSliceFlag{Name: "option", Aliases: []string{"o"}, Usage: "mount `OPTIONS`, separated by commas, such as vers=4.1,noatime (repeatable)"},
		&cli.StringFlag{Name: "username", Usage: "SMB account, as `USER` or DOMAIN/USER"},
		&cli.StringFlag{Name: "credentials-file", Usage: "read the lines username=, password= and domain= from `FILE`, or - for standard input"},
	}
}

// FailoverFlag returns -failover.
func FailoverFlag(defaultText string) cli.Flag {
	return &cli.StringFlag{Name: "failover", DefaultText: defaultText,
		Usage: "failover `POLICY` of a single writer: fenced waits until its node cannot write, lease only for " + cluster.ShareLease.String()}
}

// Read returns the share at location with the options of the flags. The credentials are nil if the
// command line has none.
func Read(c *cli.Context, location string) (*cluster.Share, *api.ShareCredentials, error) {
	spec, err := sharespec.Parse(location, c.StringSlice("option")...)
	if err != nil {
		return nil, nil, err
	}
	if spec.Password != "" {
		return nil, nil, errors.New("other users can read a password on the command line: remove it from the mount options, " +
			"and use -credentials-file or " + EnvPassword)
	}
	credentials, err := Credentials(c, spec)
	return &spec.Share, credentials, err
}

// Credentials returns those of the flags, or else those of spec, or nil.
func Credentials(c *cli.Context, spec sharespec.Spec) (_ *api.ShareCredentials, err error) {
	account := api.ShareCredentials{Username: spec.Username, Password: spec.Password}
	switch {
	case !c.IsSet("credentials-file") && !c.IsSet("username") && account == api.ShareCredentials{}:
		return nil, nil
	case spec.Type != cluster.ShareSMB:
		return nil, errors.New("only an SMB share has credentials: remove the user and password")
	case c.IsSet("credentials-file") && c.IsSet("username"):
		return nil, errors.New("-credentials-file cannot be combined with -username: put the user into the file")
	case c.IsSet("credentials-file"):
		return readCredentialsFile(c)
	case c.IsSet("username"):
		account = api.ShareCredentials{Username: c.String("username")}
	}
	if account.Username == "" {
		return nil, errors.New("the credentials have no user: specify one with -username")
	}
	if account.Password = cmp.Or(account.Password, c.App.Getenv(EnvPassword)); account.Password != "" {
		return &account, nil
	}
	if !c.StdinIsTerminal() {
		return nil, fmt.Errorf("cannot prompt for the password without a terminal: set %s, or use -credentials-file", EnvPassword)
	}
	account.Password, err = c.PromptSecret("Password (input is hidden): ")
	return &account, err
}

func readCredentialsFile(c *cli.Context) (*api.ShareCredentials, error) {
	text, err := cli.ReadText(c, c.String("credentials-file"))
	if err != nil {
		return nil, fmt.Errorf("read flag -credentials-file: %w", err)
	}
	account, err := parseCredentials(text)
	if err != nil {
		return nil, fmt.Errorf("read flag -credentials-file: %w", err)
	}
	return &account, nil
}

// parseCredentials reads the format of mount.cifs, in which a password is the rest of its line, with
// any spaces and quotes. Its errors quote nothing of the text.
func parseCredentials(text string) (account api.ShareCredentials, _ error) {
	domain := ""
	for i, line := range strings.Split(text, "\n") {
		line = strings.TrimLeft(strings.TrimSuffix(line, "\r"), " \t")
		key, value, hasValue := strings.Cut(line, "=")
		switch key = strings.ToLower(strings.TrimSpace(key)); {
		case line == "" || line[0] == '#':
		case hasValue && (key == "username" || key == "user"):
			account.Username = strings.TrimSpace(value)
		case hasValue && (key == "password" || key == "pass"):
			account.Password = value
		case hasValue && (key == "domain" || key == "dom" || key == "workgroup"):
			domain = strings.TrimSpace(value)
		default:
			return api.ShareCredentials{}, fmt.Errorf("line %d must start with username=, password= or domain=", i+1)
		}
	}
	if account.Username == "" {
		return api.ShareCredentials{}, errors.New("the file has no user: add the line username=USER")
	}
	account.Username = QualifyUser(domain, account.Username)
	return account, nil
}

// QualifyUser returns DOMAIN\USER, unless domain or user is "", or user has a domain.
func QualifyUser(domain, user string) string {
	if domain == "" || user == "" || strings.ContainsAny(user, `\/`) {
		return user
	}
	return domain + `\` + user
}
