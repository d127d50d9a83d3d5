package jobspec

import (
	"bytes"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
)

// The kinds of files that people give in the place of one another.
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

// Kind is what a text that was not understood seems to be, "" if it is none of the kinds above. It looks at the names that the text begins
// its lines with, and reads no further.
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
		return kindOr(kindOfNames(topLevelNames(yamlKey, text)), KindYAML)
	}
	return kindOfHCL(topLevelNames(hclKey, text))
}

func kindOr(kind, fallback string) string {
	if kind == "" {
		return fallback
	}
	return kind
}

// skipPreamble is a text without the blanks, comments and the mark of YAML that it begins with.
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
	var all []string
	for name := range object {
		all = append(all, name)
	}
	return kindOr(kindOfNames(all), kindOfHCL(all))
}

// kindOfNames is the kind of a file in YAML or JSON.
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

// wrongKindAdvice say what to do with a file that was taken for a job file.
var wrongKindAdvice = map[string]string{
	KindAgent: "pass it to `cluster agent -config`",
	KindCompose: "convert each service to a group with a \"docker\" task; `cluster job init` writes an example, and " +
		"https://github.com/cluster/cluster/blob/main/docs/getting-started/coming-from-compose.md compares a job with its Compose file",
	KindKubernetes: "convert each Deployment to a job with a \"docker\" task; `cluster job init` writes an example",
	KindDockerfile: "build the image and reference it in a job; `cluster job init` writes an example",
	KindPage:       "use the URL of the raw file",
	KindScript:     "run it from a task in a job; `cluster job init` writes an example",
}

// wrongKindMessage says what a file is that was to be a job file, or one of values; "" if it seems to be one.
func wrongKindMessage(text []byte, wanted string) string {
	kind := Kind(text)
	if kind == "" || kind == wanted {
		return ""
	}
	advice := wrongKindAdvice[kind]
	if advice == "" {
		advice = "`cluster job init` writes an example job file"
	}
	if wanted != KindJob {
		advice = "expected lines such as name = \"value\""
	}
	return fmt.Sprintf("This is %s, not %s: %s.", kind, wanted, advice)
}
