// This file recognizes files that were passed by mistake, such as Compose files.

package jobspec

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
)

// The kinds of files that users commonly pass in place of one another.
const (
	KindJob        = "a job file"
	KindAgent      = "an agent configuration"
	KindCompose    = "a Compose file"
	KindKubernetes = "a Kubernetes manifest"
	KindDockerfile = "a Dockerfile"
	KindTerraform  = "a Terraform configuration"
	KindYAML       = "YAML"
	KindUnit       = "a systemd unit or another INI-style file"
	KindScript     = "a script"
	KindPage       = "a web page"

	kindValues = "a variable file"
)

var (
	yamlKey         = regexp.MustCompile(`(?m)^["']?([A-Za-z_][\w./-]*)["']?:(?:\s|$)`)
	hclKey          = regexp.MustCompile(`(?m)^"?([a-z_]+)"?\s*(?:=|(?:"[^"\n]*"\s*)*\{)`)
	fromImage       = regexp.MustCompile(`(?m)^FROM\s+\S+(\s+(AS|as)\s+\S+)?\s*$`)
	iniSection      = regexp.MustCompile(`^\[[\w. -]+\]\s*(\n|$)`)
	agentConfigKeys = []string{"server", "client", "data_dir", "bind_addr", "advertise", "ports", "plugin", "telemetry", "log_level", "datacenter", "acl", "tls", "leave_on_terminate"}
)

// Kind guesses what kind of file failed to parse. It returns one of the Kind constants, or "". It
// looks mainly at the names at the start of lines.
func Kind(text []byte) string {
	if bytes.HasPrefix(text, []byte("#!")) {
		return KindScript
	}
	text = skipPreamble(text)
	if bytes.HasPrefix(text, []byte("{")) {
		return kindOfObject(text)
	}
	switch {
	case bytes.HasPrefix(text, []byte("<")) && bytes.Contains(bytes.ToLower(text[:min(len(text), 1000)]), []byte("<html")):
		return KindPage
	case iniSection.Match(text):
		return KindUnit
	case (bytes.HasPrefix(text, []byte("FROM ")) || bytes.HasPrefix(text, []byte("ARG "))) && fromImage.Match(text):
		return KindDockerfile
	case bytes.HasPrefix(text, []byte("- ")):
		return KindYAML
	}
	if match := yamlKey.FindIndex(text); match != nil && match[0] == 0 {
		return cmp.Or(kindOfNames(topLevelNames(yamlKey, text)), KindYAML)
	}
	return kindOfHCL(topLevelNames(hclKey, text))
}

// skipPreamble removes leading whitespace, comments and YAML document markers.
func skipPreamble(text []byte) []byte {
	for {
		text = bytes.TrimSpace(text)
		if !bytes.HasPrefix(text, []byte("#")) && !bytes.HasPrefix(text, []byte("//")) && !bytes.HasPrefix(text, []byte("---")) {
			return text
		}
		_, rest, found := bytes.Cut(text, []byte("\n"))
		if !found {
			return nil
		}
		text = rest
	}
}

func topLevelNames(key *regexp.Regexp, text []byte) []string {
	var all []string
	for _, found := range key.FindAllSubmatch(text, 100) {
		all = append(all, string(found[1]))
	}
	return all
}

func kindOfObject(text []byte) string {
	var object map[string]json.RawMessage
	if findTooDeep(text) >= 0 || json.Unmarshal(text, &object) != nil {
		return ""
	}
	all := slices.Collect(maps.Keys(object))
	return cmp.Or(kindOfNames(all), kindOfHCL(all))
}

// kindOfNames guesses the kind of a YAML or JSON file from its top-level keys.
func kindOfNames(all []string) string {
	switch {
	case slices.Contains(all, "services"):
		return KindCompose
	case slices.Contains(all, "apiVersion") && slices.Contains(all, "kind"):
		return KindKubernetes
	}
	return ""
}

func kindOfHCL(all []string) string {
	has := func(words ...string) bool {
		return slices.ContainsFunc(all, func(name string) bool { return slices.Contains(words, name) })
	}
	switch {
	case has("job"):
		return KindJob
	case has("resource", "provider", "terraform"):
		return KindTerraform
	case has(agentConfigKeys...):
		return KindAgent
	}
	return ""
}

// wrongKindAdvice says what to do with each kind of file that was passed as a job file.
var wrongKindAdvice = map[string]string{
	KindAgent:      "pass it to `cluster agent -config`",
	KindCompose:    "deploy it with `cluster up`, or write job files with `cluster compose convert`",
	KindKubernetes: "deploy it with `cluster up`, or write job files with `cluster kube convert`",
	KindDockerfile: "build the image and reference it in a job; `cluster job init` writes an example",
	KindPage:       "use the URL of the raw file",
	KindScript:     "run it from a task in a job; `cluster job init` writes an example",
}

// wrongKindMessage describes a file that is not the wanted job or variable file. It returns "" if
// the file seems to be the wanted kind, or is not recognized.
func wrongKindMessage(text []byte, wanted string) string {
	kind := Kind(text)
	if kind == "" || kind == wanted {
		return ""
	}
	advice := wrongKindAdvice[kind]
	advice = cmp.Or(advice, "`cluster job init` writes an example job file")
	if wanted != KindJob {
		advice = "expected lines such as name = \"value\""
	}
	return fmt.Sprintf("This is %s, not %s: %s.", kind, wanted, advice)
}
