// This file decides how a second deployment of the same files keeps apart from the first.

package project

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/route"
	"github.com/cluster/cluster/internal/lists"
)

// Copy has what a project does not get as its files say, because another deployment of them has it.
type Copy struct {
	// Hosts has the project's host names, by those in the files. One that was handed over maps to itself.
	Hosts          map[string]string `json:",omitempty"`
	Ports          []int             `json:",omitempty"` // fixed ports that become dynamic ones
	Networks       []string          `json:",omitempty"` // in lowercase; a private network replaces each
	ContainerNames []string          `json:",omitempty"` // in Docker Engine, they start with the project's name
}

// IsZero reports whether the project gets everything as its files say.
func (c Copy) IsZero() bool {
	return len(c.Hosts)+len(c.Ports)+len(c.Networks)+len(c.ContainerNames) == 0
}

func (c Copy) clone() Copy {
	return Copy{cloneMap(c.Hosts), slices.Clone(c.Ports), slices.Clone(c.Networks), slices.Clone(c.ContainerNames)}
}

// HasOwnHosts reports whether a host name differs from that in the files.
func (c Copy) HasOwnHosts() bool {
	return slices.ContainsFunc(slices.Collect(maps.Keys(c.Hosts)), func(host string) bool { return c.Hosts[host] != host })
}

// registeredDomain matches the names under which a sibling would be another owner's domain.
var registeredDomain = regexp.MustCompile(`^[^.]+\.([^.]+|(ac|co|com|edu|gov|net|org)\.[a-z]{2})$`)

// CopyHost returns a project's own name for a host name of another. It is a sibling, such as
// staging-shop.example.org, so that the same wildcard DNS record and certificate cover it. A domain itself,
// a wildcard and a name that would get too long get a subdomain instead.
func CopyHost(project, host string) string {
	const maxLabel = 63
	label := strings.Trim(strings.ReplaceAll(project, "_", "-"), "-")
	first, _, _ := strings.Cut(host, ".")
	switch {
	case first == "*":
		return "*." + label + host[1:]
	case registeredDomain.MatchString(host), len(label)+1+len(first) > maxLabel:
		return label + "." + host
	}
	return label + "-" + host
}

var (
	hostTag = regexp.MustCompile(`(?i)^(ingress\.host|traefik\..*\.(rule|tls\.domains\[\d+\]\.(main|sans)))$`)
	// hostWord matches a host name with its path, or a path alone.
	hostWord = regexp.MustCompile(`[\w*./-]+`)
)

// RenameHosts returns ingress tags whose rules and certificates have other host names. The keys of names
// are in lowercase.
func RenameHosts(tags []string, names map[string]string) []string {
	renamed := slices.Clone(tags)
	for i, tag := range tags {
		key, value, _ := strings.Cut(tag, "=")
		if len(names) == 0 || !hostTag.MatchString(key) {
			continue
		}
		renamed[i] = key + "=" + hostWord.ReplaceAllStringFunc(value, func(word string) string {
			host, _, _ := strings.Cut(word, "/")
			if name, found := names[strings.TrimSuffix(strings.ToLower(host), ".")]; found {
				return name + word[len(host):]
			}
			return word
		})
	}
	return renamed
}

// Claims has the names and addresses of jobs that two deployments of the same files cannot both have.
type Claims struct {
	Hosts []string
	// Rules has the routing rules without a host name, which match the requests for all.
	Rules []string
	Ports []int // fixed ones
	// Networks has those in which a job answers to a name that does not start with its project's.
	Networks       []string
	ContainerNames []string
	LANAddresses   []string
}

// ClaimsOf returns the claims of the jobs of Compose services.
func ClaimsOf(jobs ...*cluster.Job) (c Claims) {
	for _, job := range jobs {
		for _, routes := range RoutesOf(job) {
			c.Hosts, c.Rules = lists.AppendUnique(c.Hosts, routes.Hosts()...), lists.AppendUnique(c.Rules, routes.hostlessRules()...)
		}
		for _, t := range Tasks(job) {
			if name, _ := t.Config["container_name"].(string); name != "" {
				c.ContainerNames = append(c.ContainerNames, name)
			}
		}
		for i := range job.TaskGroups {
			c.addNetworks(&job.TaskGroups[i], JobID(job.Meta[MetaProject], ""))
		}
	}
	return c
}

func (c *Claims) addNetworks(g *cluster.TaskGroup, ownPrefix string) {
	for _, port := range g.PortRequests() {
		if port.Value != 0 {
			c.Ports = lists.AppendUnique(c.Ports, int(port.Value))
		}
	}
	for _, a := range g.Attachments() {
		if slices.ContainsFunc(a.Aliases, func(alias string) bool { return !strings.HasPrefix(alias, ownPrefix) }) {
			c.Networks = lists.AppendUnique(c.Networks, a.Name)
		}
	}
	for _, lan := range g.Macvlans() {
		c.LANAddresses = append(c.LANAddresses, fmt.Sprint(lan.Prefix().Addr()))
	}
}

// Hosts returns the host names of the routes, in lowercase.
func (r ServiceRoutes) Hosts() (hosts []string) {
	parsed, _ := route.ParseTags(route.TaggedService{Origin: route.Origin{From: r.Service}, Tags: r.Tags}) // a dry run reports the problems
	for claim := range parsed.HostClaims {
		if slices.ContainsFunc(r.Tags, func(tag string) bool { return strings.Contains(strings.ToLower(tag), claim.Host) }) { // not a default name
			hosts = lists.AppendUnique(hosts, claim.Host)
		}
	}
	return hosts
}

func (r ServiceRoutes) hostlessRules() (rules []string) {
	for _, tag := range r.Tags {
		key, rule, _ := strings.Cut(tag, "=")
		alone := ServiceRoutes{r.Service, []string{"traefik.enable=true", tag}}
		if strings.HasSuffix(strings.ToLower(key), ".rule") && len(alone.Hosts()) == 0 {
			rules = append(rules, rule)
		}
	}
	return rules
}
