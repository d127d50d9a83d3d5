// Package sharespec reads shares and mount options as people write them: on the command line, in fstab,
// in Compose files and in CSI volume specifications. Its errors never quote a password.
package sharespec

import (
	"cmp"
	"errors"
	"net/netip"
	"path"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// Spec is a share, with the credentials that were among its mount options.
type Spec struct {
	cluster.Share
	Username, Password string
}

// Parse reads one of these locations, and any lists of comma-separated mount options:
//
//	nfs://SERVER/EXPORT	SERVER:/EXPORT	:/EXPORT with addr=SERVER
//	smb://SERVER/SHARE	//SERVER/SHARE	\\SERVER\SHARE
//	/PATH			a path that the hosts have mounted
//
// Nothing is percent-decoded. The option addr takes precedence over the location's server, as in the
// kernel. The result is valid.
func Parse(location string, options ...string) (Spec, error) {
	spec, err := parseLocation(strings.TrimSpace(location))
	if err != nil {
		return Spec{}, err
	}
	for _, list := range options {
		for _, option := range splitOptions(list) {
			if err := spec.addOption(option); err != nil {
				return Spec{}, err
			}
		}
	}
	if spec.Type != cluster.SharePath && spec.Server == "" {
		return Spec{}, errors.New("the share has no server: write it as SERVER:/EXPORT or //SERVER/SHARE, or add the mount option addr")
	}
	if err := spec.Validate(); err != nil {
		return Spec{}, err
	}
	return spec, nil
}

func parseLocation(text string) (s Spec, _ error) {
	scheme, rest, isURL := strings.Cut(text, "://")
	switch scheme = strings.ToLower(scheme); {
	case isURL && scheme == "nfs":
		s.Type = cluster.ShareNFS
	case isURL && (scheme == "smb" || scheme == "cifs"):
		s.Type = cluster.ShareSMB
	case strings.HasPrefix(text, "//"), strings.HasPrefix(text, `\\`):
		s.Type, rest = cluster.ShareSMB, strings.ReplaceAll(text[2:], `\`, "/")
	case strings.HasPrefix(text, "/"):
		s.Type, s.Path = cluster.SharePath, path.Clean(text)
		return s, nil
	case !isURL && strings.Contains(text, ":/"):
		s.Type, rest = cluster.ShareNFS, strings.Replace(text, ":/", "/", 1)
	default:
		return s, errors.New("the share must be nfs://SERVER/EXPORT, smb://SERVER/SHARE, or a path that the hosts have mounted, such as /mnt/cephfs")
	}
	server, dir, _ := strings.Cut(rest, "/")
	if strings.Contains(server, "@") || s.Type == cluster.ShareSMB && strings.Contains(server, ":") && strings.Contains(dir, "@") {
		return Spec{}, errors.New("the share's location must not contain a user or password: pass them as credentials")
	}
	s.Server, s.Path = cleanServer(server), path.Clean("/"+dir)
	return s, nil
}

func cleanServer(text string) string {
	bare := strings.TrimSuffix(strings.TrimPrefix(text, "["), "]")
	if address, err := netip.ParseAddr(bare); err == nil {
		return address.String()
	}
	return strings.ToLower(strings.TrimSuffix(text, ":"))
}

// splitOptions splits at commas. In a password, two commas stand for one, and spaces count.
func splitOptions(list string) (all []string) {
	for list != "" {
		var option string
		option, list, _ = strings.Cut(list, ",")
		option = strings.TrimLeft(option, " \t\r\n")
		if !strings.HasPrefix(option, "password=") && !strings.HasPrefix(option, "pass=") {
			option = strings.TrimSpace(option)
		} else {
			var password strings.Builder
			for password.WriteString(option); strings.HasPrefix(list, ","); password.WriteString("," + option) {
				option, list, _ = strings.Cut(list[1:], ",")
			}
			option = strings.TrimRight(password.String(), "\r\n")
		}
		if option != "" {
			all = append(all, option)
		}
	}
	return all
}

func (s *Spec) addOption(option string) error {
	switch name, value, hasValue := strings.Cut(option, "="); name {
	case "addr", "ip":
		s.Server = cmp.Or(cleanServer(value), s.Server)
	case "username", "user":
		if user, password, both := strings.Cut(value, "%"); both {
			s.Username, s.Password = user, password
		} else if hasValue { // without one, it lets users run mount(8)
			s.Username = value
		}
	case "password", "pass":
		s.Password = value
	case "credentials", "cred":
		return errors.New("nodes do not read a credentials file: pass the user and password to the cluster, which stores them encrypted")
	default:
		s.Options = append(s.Options, option)
	}
	return nil
}
