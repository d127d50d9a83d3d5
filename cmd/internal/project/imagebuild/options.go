// This file parses the values of build options, in the syntax of `docker build`.

package imagebuild

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"net/netip"
	"strconv"
	"strings"

	"github.com/containerd/platforms"

	"github.com/cluster/cluster/internal/build/buildsession"
)

// LookupEnv returns the value of an environment variable, and whether it is set.
type LookupEnv func(name string) (string, bool)

// AddBuildArg adds NAME=VALUE, or NAME with its value from the environment, if it has one there.
func (s *Spec) AddBuildArg(text string, env LookupEnv) error {
	name, value, given := strings.Cut(text, "=")
	if name == "" {
		return errors.New("the name is missing: use NAME=VALUE, or NAME to read the environment")
	}
	if !given {
		value, given = env(name)
	}
	if given {
		set(&s.BuildArgs, name, value)
	}
	return nil
}

// AddLabel adds NAME=VALUE, or NAME with an empty value.
func (s *Spec) AddLabel(text string) error {
	name, value, _ := strings.Cut(text, "=")
	if name == "" {
		return errors.New("the name is missing: use NAME=VALUE")
	}
	set(&s.Labels, name, value)
	return nil
}

// AddNoCacheStages adds a comma-separated list of stages that do not use the cache.
func (s *Spec) AddNoCacheStages(text string) error {
	s.NoCacheStages = append(s.NoCacheStages, strings.Split(strings.ToLower(text), ",")...) // the parser lowercases names
	return nil
}

// AddHost adds HOST=IP or HOST:IP to the hosts file of RUN steps.
func (s *Spec) AddHost(text string) error {
	host, address, found := strings.Cut(text, "=")
	if !found {
		host, address, _ = strings.Cut(text, ":")
	}
	ip, err := netip.ParseAddr(strings.Trim(address, "[]"))
	if err != nil || ip.Zone() != "" || host == "" || strings.ContainsFunc(host, func(r rune) bool { return r <= ' ' || r == '#' }) {
		return fmt.Errorf("%.100q is not a host name with an IP address: use HOST:IP, such as db:10.0.0.7", text)
	}
	s.ExtraHosts = append(s.ExtraHosts, ip.String()+"\t"+host)
	return nil
}

// AddSecret adds id=ID,src=FILE or id=ID,env=VARIABLE. With only an ID, the secret is the variable of
// that name, or else the file. Errors do not repeat the text, which may be a secret by mistake.
func (s *Spec) AddSecret(text string, env LookupEnv) error {
	errSyntax := errors.New("use id=ID,src=FILE or id=ID,env=VARIABLE")
	var id, kind, file, variable string
	fields := map[string]*string{"id": &id, "type": &kind, "src": &file, "source": &file, "env": &variable}
	for field := range strings.SplitSeq(text, ",") {
		key, value, found := strings.Cut(field, "=")
		to := fields[strings.ToLower(key)]
		if !found || to == nil {
			return errSyntax
		}
		*to = value
	}
	if id == "" || kind != "" && kind != "file" && kind != "env" || file != "" && variable != "" {
		return errSyntax
	}
	if _, isSet := env(id); kind == "env" || isSet && kind == "" && file == "" {
		variable = cmp.Or(variable, file, id)
	}
	if variable == "" {
		return s.AddSecretFile(id, cmp.Or(file, id))
	}
	value, isSet := env(variable)
	if !isSet {
		return fmt.Errorf("read secret %q: the environment variable %s is not set", id, variable)
	}
	return s.AddSecretValue(id, []byte(value))
}

// AddSecretFile adds the content of a file as a secret.
func (s *Spec) AddSecretFile(id, file string) error {
	value, err := readAtMost(file, buildsession.MaxSecret)
	if err != nil {
		return fmt.Errorf("read secret %q: %w", id, err)
	}
	return s.AddSecretValue(id, value)
}

// AddSecretValue adds a secret.
func (s *Spec) AddSecretValue(id string, value []byte) error {
	set(&s.Secrets, id, append([]byte{}, value...)) // nil would mean that it is missing
	total := 0
	for _, one := range s.Secrets {
		total += len(one)
	}
	if len(value) > buildsession.MaxSecret || total > buildsession.MaxSecrets {
		return fmt.Errorf("read secret %q: the limit is %d KB for one secret and %d MB for all", id, buildsession.MaxSecret>>10, buildsession.MaxSecrets>>20)
	}
	return nil
}

// SetPlatform sets the architecture from a platform such as linux/arm64. "" lets the server choose.
func (s *Spec) SetPlatform(text string) error {
	switch {
	case text == "" || text == "linux":
		return nil
	case strings.Contains(text, ","):
		return errors.New("a build has one platform: build each platform under its own tag")
	case !strings.Contains(text, "/"):
		text = "linux/" + text
	}
	platform, err := platforms.Parse(text)
	if err != nil || platform.OS != "linux" {
		return fmt.Errorf("%.60q is not a Linux platform: use one such as linux/amd64 or linux/arm64", text)
	}
	s.Job.Architecture = platform.Architecture
	return nil
}

// SetNetwork sets the network mode of RUN steps.
func (s *Spec) SetNetwork(mode string) error {
	switch mode {
	case "", "default", "bridge":
	case "none", "host":
		s.Job.NetworkMode = mode
	default:
		return fmt.Errorf("builds cannot use the network %.60q: use default, none or host", mode)
	}
	return nil
}

// ParseMB parses a size such as 512m or 2GB, whose units are powers of 1024 as in Docker, and returns
// it in MB, rounded up.
func ParseMB(text string) (int, error) {
	lower := strings.ToLower(text)
	digits := strings.TrimRight(lower, " kmgtib")
	unit := strings.TrimSuffix(strings.TrimSuffix(strings.TrimSpace(lower[len(digits):]), "b"), "i")
	n, err := strconv.ParseFloat(digits, 64)
	mb := math.Ldexp(n, 10*strings.Index(" kmgt", cmp.Or(unit, " "))-20)
	if err != nil || len(unit) > 1 || !(mb >= 1 && mb <= 1<<30) {
		return 0, fmt.Errorf("%.40q is not a size of at least 1 MB: use a number and a unit, such as 512m or 2g", text)
	}
	return int(math.Ceil(mb)), nil
}
