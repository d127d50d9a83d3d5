// Package logdriver implements Docker's journald and syslog log drivers: their options, their fields
// and their wire formats. It does not read a task's output. The client follows the log files and
// passes their lines to a [Conn], so a receiver can never block a task.
package logdriver

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// The names of the log drivers.
const Journald, Syslog = "journald", "syslog"

// Supports reports whether this package implements the log driver.
func Supports(name string) bool { return name == Journald || name == Syslog }

const journalSocket, syslogSocket = "/run/systemd/journal/socket", "/dev/log"

// The values of syslog-format. "" is the format of the local syslog socket.
const rfc3164, rfc5424, rfc5424Micro = "rfc3164", "rfc5424", "rfc5424micro"

// facilities has the names of the syslog facilities at their numbers.
var facilities = []string{"kern", "user", "mail", "daemon", "auth", "syslog", "lpr", "news", "uucp", "cron", "authpriv", "ftp",
	16: "local0", "local1", "local2", "local3", "local4", "local5", "local6", "local7"}

// endpoint is where a receiver listens.
type endpoint struct {
	scheme  string // udp, tcp, tcp+tls, unix or unixgram; "" for a local socket of either kind
	address string
}

// settings holds the decoded options of a log driver.
type settings struct {
	endpoint          endpoint
	facility          int
	format            string
	caFile            string
	certFile, keyFile string
	skipVerify        bool
	tag               string // a template; "" is the default tag
	labels, env       selector
	ignored           []string // the options that have no effect, sorted
}

// selector selects labels or environment variables by name.
type selector struct {
	names   []string
	pattern *regexp.Regexp // may be nil
}

func (s selector) matches(name string) bool {
	return slices.Contains(s.names, name) || s.pattern != nil && s.pattern.MatchString(name)
}

// Check validates the options of a log driver, and returns the names of those that have no effect.
func Check(name string, options map[string]string) (ignored []string, err error) {
	s, err := parseOptions(name, options)
	return s.ignored, err
}

func parseOptions(name string, options map[string]string) (settings, error) {
	s := settings{endpoint: endpoint{address: syslogSocket}, facility: slices.Index(facilities, "daemon")}
	if name == Journald {
		s.endpoint.address = journalSocket
	}
	for _, option := range slices.Sorted(maps.Keys(options)) {
		if name != Syslog && strings.HasPrefix(option, "syslog-") {
			s.ignored = append(s.ignored, option)
		} else if err := s.set(option, options[option]); err != nil {
			return settings{}, fmt.Errorf("%s: %w", option, err)
		}
	}
	return s, nil
}

// set decodes one option. Errors do not repeat the value, which may come from a secret.
func (s *settings) set(option, value string) (err error) {
	if value == "" {
		return nil
	}
	switch option {
	case "syslog-address":
		s.endpoint, err = parseAddress(value)
	case "syslog-facility":
		if s.facility, err = strconv.Atoi(value); err != nil {
			s.facility, err = slices.Index(facilities, value), nil
		}
		if s.facility < 0 || s.facility >= len(facilities) {
			return errors.New("use a name such as daemon or local0, or a number from 0 to 23")
		}
	case "syslog-format":
		if s.format = value; !slices.Contains([]string{rfc3164, rfc5424, rfc5424Micro}, value) {
			return errors.New("use rfc3164, rfc5424 or rfc5424micro")
		}
	case "syslog-tls-ca-cert":
		s.caFile, err = value, checkAbsolute(value)
	case "syslog-tls-cert":
		s.certFile, err = value, checkAbsolute(value)
	case "syslog-tls-key":
		s.keyFile, err = value, checkAbsolute(value)
	case "syslog-tls-skip-verify":
		if s.skipVerify, err = strconv.ParseBool(value); err != nil {
			return errors.New("use true or false")
		}
	case "tag":
		if _, ok := expandTag(value, Container{}); ok {
			s.tag = value
		} else {
			s.ignored = append(s.ignored, option)
		}
	case "labels":
		s.labels.names = strings.Split(value, ",")
	case "env":
		s.env.names = strings.Split(value, ",")
	case "labels-regex":
		s.labels.pattern, err = regexp.Compile(value)
	case "env-regex":
		s.env.pattern, err = regexp.Compile(value)
	default:
		if option != "mode" || value != "non-blocking" { // which it always is
			s.ignored = append(s.ignored, option)
		}
	}
	return err
}

// checkAbsolute refuses a relative path. Package hostaccess recognizes host files by their slashes,
// so a job must have no other way to name one.
func checkAbsolute(name string) error {
	if !path.IsAbs(name) {
		return errors.New("use an absolute path on the node")
	}
	return nil
}

func parseAddress(text string) (endpoint, error) {
	scheme, rest, _ := strings.Cut(text, "://")
	switch scheme {
	case "unix", "unixgram":
		return endpoint{scheme, rest}, checkAbsolute(rest)
	case "udp", "tcp", "tcp+tls":
		if u, err := url.Parse(text); err == nil && u.Hostname() != "" && u.User == nil {
			port := cmp.Or(u.Port(), "514")
			if n, err := strconv.ParseUint(port, 10, 16); err == nil && n > 0 {
				return endpoint{scheme, net.JoinHostPort(u.Hostname(), port)}, nil
			}
		}
	}
	return endpoint{}, errors.New("use udp://HOST:PORT, tcp://HOST:PORT, tcp+tls://HOST:PORT, unix:///PATH or unixgram:///PATH")
}
