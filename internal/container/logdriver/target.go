// This file derives a container's log tag and fields.

package logdriver

import (
	"cmp"
	"encoding/hex"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// Container describes the container whose output is sent.
type Container struct {
	Task           driver.Task
	Name           string
	Image, ImageID string
	Labels, Env    map[string]string // including those of the image
}

// id returns what stands for Docker's container ID: the digits of the allocation ID.
func (c Container) id() string { return hex.EncodeToString(c.Task.AllocID[:]) }

// Limits that keep a message within one UDP datagram.
const maxTagBytes, maxFieldBytes = 256, 16 << 10

// NewTarget returns the target for a container's output. omitted names the selected labels and
// variables that cannot be fields, because their names are reserved or they are too large.
func NewTarget(name string, options map[string]string, c Container) (_ driver.LogTarget, omitted []string, _ error) {
	s, err := parseOptions(name, options)
	if err != nil {
		return driver.LogTarget{}, nil, err
	}
	t := c.Task
	fields := map[string]string{"namespace": t.Namespace, "job": t.JobID, "task": t.Name, "alloc_id": t.AllocID.String(), "node": t.NodeName,
		"container_name": c.Name, "container_id": c.id()[:12], "container_id_full": c.id(), "image_name": c.Image}
	project := t.JobMeta[cluster.MetaComposeProject]
	if project != "" {
		fields["project"], fields["service"] = project, t.Name
	}
	selected := map[string]string{}
	for key, value := range c.Labels {
		if s.labels.matches(key) {
			selected[key] = value
		}
	}
	for key, value := range c.Env { // as in Docker, a variable replaces a label
		if s.env.matches(key) {
			selected[key] = value
		}
	}
	free := maxFieldBytes
	for _, key := range slices.Sorted(maps.Keys(selected)) {
		field := fieldName(key)
		_, isTaken := fields[field]
		size := len(field) + len(selected[key]) + len(` =""`)
		if isTaken || isReserved(field) || size > free {
			omitted = append(omitted, key)
			continue
		}
		fields[field], free = selected[key], free-size
	}
	tag, _ := expandTag(s.tag, c)
	tag = cmp.Or(tag, cmp.Or(project, t.JobID)+"-"+t.Name)
	return driver.LogTarget{Type: name, Options: options, Tag: tag[:min(len(tag), maxTagBytes)], Fields: fields}, omitted, nil
}

// fieldName converts the name of a label or variable to one that journald accepts in upper case.
func fieldName(key string) string {
	return strings.TrimLeft(strings.Map(func(r rune) rune {
		if 'a' <= r && r <= 'z' || '0' <= r && r <= '9' {
			return r
		}
		return '_'
	}, strings.ToLower(key)), "_")
}

// reservedField matches the names that journald refuses, and those with which a task could pass its
// output off as that of another project or of a systemd unit.
var reservedField = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^(|[0-9].*|.{65,}|project|service|priority|message|message_id|(user_)?(unit|invocation_id)|` +
		`container_(tag|partial_.*)|(syslog|object|coredump)_.*)$`)
})

func isReserved(field string) bool { return reservedField().MatchString(field) }

// expandTag fills in a tag template. It reports false if the template has an action other than a field
// or the lookup of a label. A job's text is not run as a Go template, which could loop in the agent.
func expandTag(template string, c Container) (string, bool) {
	imageID := strings.TrimPrefix(c.ImageID, "sha256:")
	values := map[string]string{".ID": c.id()[:12], ".FullID": c.id(), ".Name": c.Name, ".ImageName": c.Image,
		".ImageID": imageID[:min(len(imageID), 12)], ".ImageFullID": c.ImageID, ".DaemonName": "cluster"}
	var tag strings.Builder
	for {
		text, rest, hasAction := strings.Cut(template, "{{")
		if tag.WriteString(text); !hasAction {
			return tag.String(), true
		}
		action, rest, isClosed := strings.Cut(rest, "}}")
		value, ok := values[strings.TrimSpace(action)]
		if words := strings.Fields(action); len(words) == 3 && words[0] == "index" && words[1] == ".ContainerLabels" {
			label, err := strconv.Unquote(words[2])
			value, ok = c.Labels[label], err == nil
		}
		if !isClosed || !ok {
			return "", false
		}
		if tag.Len() < maxTagBytes {
			tag.WriteString(value)
		}
		template = rest
	}
}
