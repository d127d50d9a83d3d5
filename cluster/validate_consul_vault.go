// This file warns of tasks that call the HTTP API of Consul or Vault, which the cluster does not serve.

package cluster

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"
)

// absentAPI describes how to recognize the clients of a product's HTTP API.
type absentAPI struct {
	product string // its lowercase form is also the name of its binary and image
	ports   []int
	signs   []apiSign // the most specific first
	instead string
}

// apiSign is a sign of an API client. Warnings name the sign, and never quote the job: the same line
// often has a token.
type apiSign struct {
	name    string
	texts   []string // lowercase; a line of the task's settings has one of them
	program string   // or the task's command or image has this name
	instead string   // "" selects the API's advice
}

const taskAPIAdvice = "the task API at ${NOMAD_UNIX_ADDR}, with identity { env = true }"

var absentAPIs = []absentAPI{{
	product: "Consul", ports: []int{8500, 8501},
	instead: "find services by DNS (NAME.service.consul) or with the template function service, store keys in variables, or call " + taskAPIAdvice,
	signs: []apiSign{
		{name: "consul_sd_configs", texts: []string{"consul_sd_configs", "consulagent_sd_configs"},
			instead: "use nomad_sd_configs, or dns_sd_configs with NAME.service.consul, or a template with the function service"},
		{name: "Traefik's Consul provider", texts: []string{"providers.consul", "providers_consul", "consulcatalog:", "[consulcatalog]", "--consulcatalog"},
			instead: "use the built-in ingress, which reads the same tags, or Traefik's nomad provider"},
		{name: "Fabio", program: "fabio", instead: "use the built-in ingress, which reads urlprefix- tags"},
		{name: "CONSUL_HTTP_ADDR", texts: []string{"consul_http_addr"}},
		{name: "CONSUL_ADDR", texts: []string{"consul_addr"}},
		{name: "a Consul token", texts: []string{"x-consul-token", "consul_http_token"}},
		{name: "a Consul backend", texts: []string{"consul://", "store: consul", "discovery.consul", "peer_discovery_consul"}},
		{name: "the consul command", program: "consul", texts: []string{"consul kv ", "consul config ", "consul connect ", "consul catalog ", "consul services ", "consul snapshot "}},
	},
}, {
	product: "Vault", ports: []int{8200},
	instead: "store secrets with `cluster var put`, and read them with a template, a secret block, or " + taskAPIAdvice,
	signs: []apiSign{
		{name: "VAULT_ADDR", texts: []string{"vault_addr"}},
		{name: "a Vault token", texts: []string{"x-vault-token"}},
		{name: "the vault command", program: "vault", texts: []string{"vault kv ", "vault read ", "vault write ", "vault login "}},
	},
}}

// taskLine is one line of a task's settings, in lowercase.
type taskLine struct {
	at     Path   // a template, or else the task: the CLI prints the source line, which must not be a setting
	where  string // the setting, if it is not a template
	number int    // in a template
	text   string
}

// apiClients adds one warning for each task and API that it appears to call, unless the job runs that
// product itself.
func (v *validator) apiClients() {
	var absent []*absentAPI
	for i := range absentAPIs {
		if !absentAPIs[i].isServedBy(v.job) {
			absent = append(absent, &absentAPIs[i])
		}
	}
	for i := range v.job.TaskGroups {
		g := &v.job.TaskGroups[i]
		for k := range g.Tasks {
			t := &g.Tasks[k]
			at := Path("").Label("group", g.Name).Label("task", t.Name)
			lines := taskLines(at, t)
			for _, api := range absent {
				if line, sign, found := api.findClient(at, t, lines); found {
					v.warn(true, line.at, "%s", api.warning(line, sign))
				}
			}
		}
	}
}

func (api *absentAPI) warning(line taskLine, sign apiSign) string {
	if line.where == "" {
		sign.name += fmt.Sprintf(" on line %d of the template", line.number)
	} else {
		sign.name += " in " + line.where
	}
	if sign.instead == "" {
		sign.instead = api.instead
	}
	return fmt.Sprintf("the task appears to call %s's HTTP API (%s), which the cluster does not provide; unless you run %[1]s yourself, %[3]s", api.product, sign.name, sign.instead)
}

// isServedBy reports whether the job starts the product's server, or anything else on its port.
func (api *absentAPI) isServedBy(j *Job) bool {
	hasPort := func(n Network) bool {
		return slices.ContainsFunc(slices.Concat(n.ReservedPorts, n.DynamicPorts), func(p Port) bool {
			return slices.Contains(api.ports, p.Value) || slices.Contains(api.ports, p.To)
		})
	}
	return slices.ContainsFunc(j.TaskGroups, func(g TaskGroup) bool {
		return slices.ContainsFunc(g.Networks, hasPort) || slices.ContainsFunc(g.Tasks, func(t Task) bool {
			args := t.commandLine()
			return t.runsProgram(strings.ToLower(api.product)) && (t.HasImage() && len(args) == 0 || slices.Contains(args, "server") || slices.Contains(args, "agent"))
		})
	})
}

// runsProgram reports whether the task's command, or its image without registry and tag, has the name.
func (t *Task) runsProgram(name string) bool {
	command, _ := t.Config["command"].(string)
	image, _ := t.Config["image"].(string)
	image, _, _ = strings.Cut(image, "@")
	image, _, _ = strings.Cut(path.Base(image), ":")
	return path.Base(command) == name || image == name
}

// findClient returns the most specific sign that the task calls the API, and where it is.
func (api *absentAPI) findClient(at Path, t *Task, lines []taskLine) (taskLine, apiSign, bool) {
	for _, sign := range api.signs {
		if sign.program != "" && t.runsProgram(sign.program) {
			return taskLine{at: at, where: "config"}, sign, true
		}
		for _, line := range lines {
			if slices.ContainsFunc(sign.texts, func(text string) bool { return containsWord(line.text, text) }) {
				return line, sign, true
			}
		}
	}
	product := strings.ToLower(api.product)
	for _, port := range api.ports {
		suffix := ":" + strconv.Itoa(port)
		for _, line := range lines {
			if hasAddress(line.text, suffix, product) {
				return line, apiSign{name: "port " + suffix[1:]}, true
			}
		}
	}
	return taskLine{}, apiSign{}, false
}

// containsWord reports whether text has word, other than at the end of a longer word.
func containsWord(text, word string) bool {
	for from := 0; ; from++ {
		i := strings.Index(text[from:], word)
		if i < 0 {
			return false
		}
		if from += i; from == 0 || !isAlphanumeric(text[from-1:from+1], "") {
			return true
		}
	}
}

// hasAddress reports whether a line has an address that ends in ":PORT" and is probably the product's.
// Other programs use the same ports, so the line must name the product, or else the host must be the
// node itself, where Consul's agent runs. Vault has no such agent.
func hasAddress(line, port, product string) bool {
	before, after, found := strings.Cut(line, port)
	if !found || after != "" && isAlphanumeric(after[:1], "") {
		return false
	}
	endsIn := func(hosts ...string) bool {
		return slices.ContainsFunc(hosts, func(host string) bool { return strings.HasSuffix(before, host) })
	}
	if endsIn("0.0.0.0", "[::]", `"`, "'", " ", "=") { // a listen address
		return false
	}
	named := strings.Contains(strings.TrimSuffix(before, ".consul"), product) // any service can have a name under .consul
	return named || product == "consul" && endsIn("localhost", "127.0.0.1", "172.17.0.1", "host.docker.internal", "}")
}

// taskLines returns the lines of the task's environment, driver configuration, templates and artifact
// sources, without comments.
func taskLines(at Path, t *Task) (all []taskLine) {
	add := func(at Path, where, text string) {
		number := 0
		for line := range strings.Lines(lowerASCII(text)) {
			number++
			if line = strings.TrimSpace(line); line != "" && !strings.HasPrefix(line, "#") && !strings.HasPrefix(line, "//") {
				all = append(all, taskLine{at, where, number, line})
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(t.Env)) {
		add(at, "env", name+"="+t.Env[name])
	}
	for _, text := range t.commandLine() {
		add(at, "config", text)
	}
	for i := range t.Templates {
		add(at.Index("template", i), "", t.Templates[i].EmbeddedTmpl)
	}
	for i := range t.Artifacts {
		add(at, "an artifact", t.Artifacts[i].GetterSource)
	}
	return all
}

// commandLine returns the entrypoint, command and arguments in the task's driver configuration.
func (t *Task) commandLine() []string {
	return slices.Concat(configStrings(t.Config["entrypoint"]), configStrings(t.Config["command"]), configStrings(t.Config["args"]))
}
