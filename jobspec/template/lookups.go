// This file implements the template functions that read variables, secrets, keys, services and
// nodes.

package template

import (
	"cmp"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
)

// lookupReadFunction returns the named function if it reads cluster data, and nil otherwise. Only
// key, secret, nomadVar, safeLs, safeTree and nomadVarListSafe wait for data that does not exist.
func (r *renderer) lookupReadFunction(name string) any {
	switch name {
	case "nomadVar":
		return r.nomadVar
	case "nomadVarExists":
		return r.nomadVarExists
	case "nomadVarList":
		return func(prefix ...string) ([]*metadata, error) { return r.nomadVarList(false, prefix) }
	case "nomadVarListSafe":
		return func(prefix ...string) ([]*metadata, error) { return r.nomadVarList(true, prefix) }
	case "secret":
		return r.secret
	case "secrets":
		return r.secrets
	case "pkiCert":
		return r.pkiCert
	case "key":
		return r.keyOrWait
	case "keyExists":
		return func(name string) bool { _, exists := r.key(name, false); return exists }
	case "keyOrDefault":
		return func(name, other string) string { value, _ := r.key(name, false); return cmp.Or(value, other) }
	case "ls":
		return func(prefix string) []*pair { return r.keys(prefix, true, false) }
	case "safeLs":
		return func(prefix string) []*pair { return r.keys(prefix, true, true) }
	case "tree":
		return func(prefix string) []*pair { return r.keys(prefix, false, false) }
	case "safeTree":
		return func(prefix string) []*pair { return r.keys(prefix, false, true) }
	case "service":
		return r.service
	case "nomadService":
		return r.nomadService
	case "services", "nomadServices":
		return r.services
	case "nodes":
		return r.nodes
	case "node":
		return r.node
	case "datacenters":
		return r.datacenters
	}
	return nil
}

func isReadFunction(name string) bool { return (*renderer)(nil).lookupReadFunction(name) != nil }

// variableState is the outcome of looking up a variable.
type variableState int

const (
	variableFound     variableState = iota
	variableUnknown                 // not looked up yet
	variableForbidden               // the task may not read it
	variableMissing                 // it does not exist
)

func (r *renderer) variable(l cluster.Lookup) (*cluster.Variable, variableState) {
	switch found := r.lookup(l); {
	case found == nil:
		return nil, variableUnknown
	case found.Refused != "":
		return nil, variableForbidden
	case len(found.Variables) == 0:
		return nil, variableMissing
	default:
		return found.Variables[0], variableFound
	}
}

func variableLookup(namespace, path string) cluster.Lookup {
	return cluster.Lookup{Kind: cluster.LookupVariable, Namespace: namespace, Name: path}
}

// splitVariablePath parses path@namespace.region.
func splitVariablePath(text string) (path, namespace string) {
	path, rest, _ := strings.Cut(strings.TrimSpace(text), "@")
	namespace, _, _ = strings.Cut(rest, ".")
	return strings.Trim(path, "/"), namespace
}

func (r *renderer) nomadVar(name string) items {
	path, namespace := splitVariablePath(name)
	if path == "" {
		return nil
	}
	l := variableLookup(namespace, path)
	v, state := r.variable(l)
	if state != variableFound {
		r.waitVariable(l, state, describeLookup(l)+" does not exist", r.parsed.fields[fmt.Sprintf("nomadVar %q", name)])
		return nil
	}
	return itemsOf(v)
}

func (r *renderer) nomadVarExists(name string) bool {
	path, namespace := splitVariablePath(name)
	l := variableLookup(namespace, path)
	_, state := r.variable(l)
	if state == variableForbidden {
		r.waitVariable(l, state, "", nil)
	}
	return state == variableFound
}

func (r *renderer) nomadVarList(safe bool, prefix []string) ([]*metadata, error) {
	if len(prefix) > 1 {
		return nil, safeErrorf("nomadVarList takes an optional path prefix")
	}
	text, namespace, _ := strings.Cut(strings.Join(prefix, ""), "@")
	namespace, _, _ = strings.Cut(namespace, ".")
	l := cluster.Lookup{Kind: cluster.LookupPaths, Namespace: namespace, Name: strings.TrimLeft(text, "/")}
	found := r.lookupOrWait(l)
	list := []*metadata{}
	if found == nil {
		return list, nil
	}
	for _, v := range found.Variables {
		m := metadataOf(v)
		list = append(list, &m)
	}
	if safe && len(list) == 0 {
		r.addMissing(l, "there are no "+describeLookup(l))
	}
	return list, nil
}

// waitVariable records a forbidden or missing variable. For a missing one, the message includes the
// command that creates it with the given items.
func (r *renderer) waitVariable(l cluster.Lookup, why variableState, reason string, items []string) {
	switch why {
	case variableForbidden:
		r.addMissing(l, forbiddenMessage(l, r.lookup(l)))
	case variableMissing:
		r.addMissing(l, reason+": "+r.putCommand(l, items...), items...)
	}
}

func (r *renderer) putCommand(l cluster.Lookup, items ...string) string {
	return PutCommand(cmp.Or(l.Namespace, r.environment.Namespace), l.Name, items...)
}

// PutCommand returns the command line that stores a variable with the given items. An empty namespace
// means the CLI's current one.
func PutCommand(namespace, path string, items ...string) string {
	command := "cluster var put "
	if namespace != "" && namespace != cluster.DefaultNamespace {
		command += "-namespace " + namespace + " "
	}
	if len(items) == 0 {
		items = []string{"KEY"}
	}
	return command + path + " " + strings.Join(items, "=VALUE ") + "=VALUE"
}

// secretPath returns the variable path that corresponds to a Vault path, and whether Vault would
// generate that secret dynamically.
func (r *renderer) secretPath(text string) (path string, onDemand bool, err error) {
	text, query, _ := strings.Cut(strings.Trim(strings.TrimSpace(text), "/"), "?")
	if values, _ := url.ParseQuery(query); values.Get("version") != "" {
		return "", false, permanentErrorf("secret %q: only the latest version is stored: remove ?version", r.redact(text))
	}
	parts := strings.Split(text, "/")
	if len(parts) > 2 && (parts[1] == "data" || parts[1] == "metadata") {
		parts = slices.Delete(parts, 1, 2)
	} else if len(parts) > 2 {
		onDemand = slices.Contains([]string{"creds", "issue", "sign", "sign-verbatim", "sts", "code"}, parts[1])
	}
	return cluster.VariablePath(strings.Join(parts, "/")), onDemand, nil
}

// vaultVariable returns the variable that corresponds to a Vault secret.
func (r *renderer) vaultVariable(function, name string, writes bool, items []string) (*cluster.Variable, error) {
	path, onDemand, err := r.secretPath(name)
	if path == "" || err != nil {
		return nil, err
	}
	l := variableLookup("", path)
	v, state := r.variable(l)
	if state != variableFound {
		reason := fmt.Sprintf("%s %q: %s does not exist", function, name, describeLookup(l))
		if onDemand || writes {
			reason = fmt.Sprintf("%s %q: Vault's dynamic secrets are not supported, so store a static value", function, name)
		}
		r.waitVariable(l, state, reason, items)
	}
	return v, nil
}

func (r *renderer) secret(args ...string) (any, error) {
	if len(args) == 0 {
		return nil, nil
	}
	read := "secret"
	for _, arg := range args {
		read += fmt.Sprintf(" %q", arg)
	}
	v, err := r.vaultVariable("secret", args[0], len(args) > 1, r.parsed.fields[read])
	if v == nil || err != nil {
		return nil, err
	}
	data := make(map[string]any, len(v.Items)+2)
	for key, value := range v.Items {
		data[key] = value
	}
	// Vault's KV version 2 nests the items one level deeper. Provide them there too if the template
	// refers to that level.
	if _, has := data["data"]; !has && r.parsed.words["data"] {
		data["data"] = maps.Clone(data)
	}
	if _, has := data["metadata"]; !has && r.parsed.words["metadata"] {
		m := metadataOf(v)
		data["metadata"] = map[string]any{"version": v.ModifyIndex, "created_time": m.ModifyTime.Time().Format("2006-01-02T15:04:05.999999999Z07:00")}
	}
	return &secret{Data: data}, nil
}

func (r *renderer) pkiCert(args ...string) (any, error) {
	if len(args) == 0 {
		return nil, nil
	}
	v, err := r.vaultVariable("pkiCert", args[0], true, []string{"certificate", "private_key", "issuing_ca"})
	if v == nil || err != nil {
		return nil, err
	}
	ca := v.Items["issuing_ca"]
	return &certificate{Cert: v.Items["certificate"], Key: v.Items["private_key"], CA: ca, CAChain: []string{ca}}, nil
}

// secrets lists the names below a path. Names that have children end with a slash.
func (r *renderer) secrets(name string) ([]string, error) {
	name = strings.Trim(strings.TrimSpace(name), "/")
	if mount, ok := strings.CutSuffix(name, "/metadata"); ok && !strings.Contains(mount, "/") {
		name = mount
	}
	path, _, err := r.secretPath(name)
	if path == "" || err != nil {
		return nil, err
	}
	found := r.lookupOrWait(cluster.Lookup{Kind: cluster.LookupPaths, Name: path + "/"})
	if found == nil {
		return nil, nil
	}
	var names []string
	for _, v := range found.Variables {
		first, _, dir := strings.Cut(strings.TrimPrefix(v.Path, path+"/"), "/")
		first = cluster.VariableText(first)
		if dir {
			first += "/"
		}
		names = append(names, first)
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}

// keyPath parses key?ns=namespace@datacenter. All datacenters share one store.
func keyPath(text string) (key, namespace string) {
	key, rest, _ := strings.Cut(text, "?")
	query, _, _ := strings.Cut(rest, "@")
	if values, err := url.ParseQuery(query); err == nil {
		namespace = values.Get("ns")
	}
	key, _, _ = strings.Cut(key, "@")
	return strings.Trim(key, "/"), namespace
}

// key returns the value of the key A/B/C: item C of variable A/B, or else the item "value" of
// variable A/B/C. It requests both lookups together, but uses the second only once the first is
// resolved.
func (r *renderer) key(text string, wait bool) (value string, exists bool) {
	key, namespace := keyPath(text)
	if key == "" {
		return "", false
	}
	dirState := variableMissing
	dir := variableLookup(namespace, "")
	if slash := strings.LastIndex(key, "/"); slash > 0 {
		dir.Name = cluster.VariablePath(key[:slash])
		var v *cluster.Variable
		if v, dirState = r.variable(dir); v != nil {
			if value, has := v.Items[key[slash+1:]]; has {
				return value, true
			}
		}
	}
	own := variableLookup(namespace, cluster.VariablePath(key))
	v, state := r.variable(own)
	if dirState == variableUnknown || state == variableUnknown {
		return "", false
	}
	if v != nil {
		if value, has := v.Items["value"]; has {
			return value, true
		}
		state = variableMissing
	}
	switch {
	case state == variableForbidden:
		r.waitVariable(own, variableForbidden, "", nil)
	case dirState == variableForbidden:
		r.waitVariable(dir, variableForbidden, "", nil)
	case wait:
		r.waitVariable(own, variableMissing, fmt.Sprintf("key %q does not exist", key), []string{"value"})
	}
	return "", false
}

func (r *renderer) keyOrWait(name string) string {
	value, _ := r.key(name, true)
	return value
}

// keys returns the keys with the prefix. flat omits those with a slash after the prefix.
func (r *renderer) keys(text string, flat, safe bool) []*pair {
	prefix, namespace := keyPath(text)
	if prefix == "" {
		return nil
	}
	l := cluster.Lookup{Kind: cluster.LookupVariables, Namespace: namespace, Name: cluster.VariablePath(prefix)}
	found := r.lookupOrWait(l)
	pairs := []*pair{}
	if found == nil {
		return pairs
	}
	for _, v := range found.Variables {
		dir := cluster.VariableText(v.Path)
		for _, name := range slices.Sorted(maps.Keys(v.Items)) {
			fullKey := dir + "/" + name
			if name == "value" && len(v.Items) == 1 {
				fullKey = dir
			}
			key := strings.TrimLeft(strings.TrimPrefix(fullKey, prefix), "/")
			if key == "" || strings.HasSuffix(key, "/") || flat && strings.Contains(key, "/") {
				continue
			}
			pairs = append(pairs, &pair{Path: fullKey, Key: key, Value: v.Items[name], CreateIndex: v.CreateIndex, ModifyIndex: v.ModifyIndex})
		}
	}
	lists.SortStable(pairs, func(a, b *pair) int { return strings.Compare(a.Path, b.Path) })
	if safe && len(pairs) == 0 {
		r.addMissing(l, fmt.Sprintf("there are no keys under %q: %s", prefix, r.putCommand(l)))
	}
	return pairs
}

// instances returns the service instances for tag.name@datacenter~near|statuses. The caller applies
// the datacenter and the statuses. With fallback, a name without a namespace can refer to another
// namespace's service.
func (r *renderer) instances(text string, fallback bool) (found []*instance, datacenter string, statuses []string, err error) {
	text, filter, _ := strings.Cut(text, "|")
	text, _, _ = strings.Cut(text, "~")
	text, datacenter, _ = strings.Cut(text, "@")
	text, query, _ := strings.Cut(text, "?")
	values, _ := url.ParseQuery(query)
	tag, name := "", text
	if dot := strings.LastIndex(text, "."); dot >= 0 {
		tag, name = text[:dot], text[dot+1:]
	}
	if name == "" {
		return nil, "", nil, permanentErrorf("service %q: missing service name", r.redact(text))
	}
	for status := range strings.SplitSeq(filter, ",") {
		switch status = strings.TrimSpace(status); status {
		case "any", "passing", "warning", "critical", "maintenance":
			statuses = append(statuses, status)
		case "":
		default:
			return nil, "", nil, permanentErrorf("service %q: unknown status %q: expected any, passing or critical", r.redact(text), r.redact(status))
		}
	}
	result := r.lookupOrWait(cluster.Lookup{Kind: cluster.LookupService, Namespace: values.Get("ns"), Name: name})
	if result == nil {
		return []*instance{}, datacenter, statuses, nil
	}
	registered := result.Services
	if fallback && len(registered) == 0 && values.Get("ns") == "" {
		registered = result.Fallback
	}
	found = make([]*instance, 0, len(registered))
	for _, s := range registered {
		if tag == "" || slices.Contains(s.Tags, tag) {
			found = append(found, instanceOf(s))
		}
	}
	return found, datacenter, statuses, nil
}

// service returns the instances whose checks pass, unless the query specifies other statuses.
func (r *renderer) service(args ...string) ([]*instance, error) {
	if len(args) == 0 || args[0] == "" {
		return nil, nil
	}
	all, datacenter, statuses, err := r.instances(strings.Join(args, "|"), true)
	if err != nil {
		return nil, err
	}
	if len(statuses) == 0 {
		statuses = []string{"passing"}
	}
	all = slices.DeleteFunc(all, func(i *instance) bool {
		return datacenter != "" && i.Datacenter != datacenter || !slices.Contains(statuses, i.Status) && !slices.Contains(statuses, "any")
	})
	if words := r.parsed.words; words["Node"] || words["NodeAddress"] || words["NodeMeta"] || words["NodeTaggedAddresses"] {
		if err := r.addNodeDetails(all); err != nil {
			return nil, err
		}
	}
	lists.SortStable(all, func(a, b *instance) int { return cmp.Or(strings.Compare(a.Node, b.Node), strings.Compare(a.ID, b.ID)) })
	return all, nil
}

// addNodeDetails fills in the node's name, address and metadata for each instance.
func (r *renderer) addNodeDetails(all []*instance) error {
	nodes, err := r.nodes()
	for _, i := range all {
		if at := slices.IndexFunc(nodes, func(n *node) bool { return n.ID == i.NodeID }); at >= 0 {
			i.setNode(nodes[at])
		}
	}
	return err
}

// nomadService returns all instances of a service. Given a count and a key before the name, it
// returns that many, and always the same ones for the same key.
func (r *renderer) nomadService(args ...any) ([]*instance, error) {
	if len(args) != 1 && len(args) != 3 {
		return nil, safeErrorf("nomadService takes a service name, or a count, a key and a service name")
	}
	name, ok := unwrapItem(args[len(args)-1]).(string)
	if !ok || name == "" {
		return nil, safeErrorf("nomadService requires a service name")
	}
	all, _, _, err := r.instances(name, false)
	if err != nil || len(args) == 1 {
		return all, err
	}
	count, isNumber := convertArg(args[0], typeInt)
	key, isText := convertArg(args[1], typeString)
	if !isNumber || !isText || count.Int() <= 0 {
		return nil, safeErrorf("nomadService takes a service name, or a count, a key and a service name")
	}
	byID := make(map[string]*instance, len(all))
	registrations := make([]*cluster.ServiceRegistration, len(all))
	for i, one := range all {
		byID[one.ID], registrations[i] = one, &cluster.ServiceRegistration{ID: one.ID}
	}
	var chosen []*instance
	for _, s := range cluster.ChooseServices(registrations, int(count.Int()), key.String()) {
		chosen = append(chosen, byID[s.ID])
	}
	return chosen, nil
}

func (r *renderer) services(...string) []*service {
	found := r.lookupOrWait(cluster.Lookup{Kind: cluster.LookupServices})
	all := []*service{}
	if found == nil {
		return all
	}
	byName := map[string]*service{}
	for _, s := range found.Services {
		one := byName[s.ServiceName]
		if one == nil {
			one = &service{Name: s.ServiceName}
			byName[s.ServiceName] = one
			all = append(all, one)
		}
		one.Tags = append(one.Tags, s.Tags...)
	}
	for _, s := range all {
		slices.Sort(s.Tags)
		s.Tags = slices.Compact(s.Tags)
	}
	lists.Sort(all, func(a, b *service) int { return strings.Compare(a.Name, b.Name) })
	return all
}

// nodes returns the ready nodes, optionally only those in "@datacenter".
func (r *renderer) nodes(where ...string) ([]*node, error) {
	_, datacenter, _ := strings.Cut(strings.Join(where, ""), "@")
	datacenter, _, _ = strings.Cut(datacenter, "~")
	found := r.lookupOrWait(cluster.Lookup{Kind: cluster.LookupNodes})
	all := []*node{}
	if found == nil {
		return all, nil
	}
	for _, n := range found.Nodes {
		if datacenter == "" || n.Datacenter == datacenter {
			all = append(all, &node{ID: n.ID.String(), Node: n.Name, Address: n.Address, Datacenter: n.Datacenter, Meta: n.Meta})
		}
	}
	return all, nil
}

// node returns the named node, or the task's own. As in consul-template, an unknown node yields an
// empty one.
func (r *renderer) node(name ...string) (*nodeView, error) {
	wanted, _, _ := strings.Cut(strings.Join(name, ""), "@")
	if wanted == "" {
		wanted, _ = r.environment.Env("node.unique.name")
	}
	all, err := r.nodes()
	for _, n := range all {
		if n.Node == wanted {
			return &nodeView{n}, err
		}
	}
	return &nodeView{&node{}}, err
}

func (r *renderer) datacenters(...bool) ([]string, error) {
	all, err := r.nodes()
	var names []string
	for _, n := range all {
		names = append(names, n.Datacenter)
	}
	slices.Sort(names)
	return slices.Compact(names), err
}

func forbiddenMessage(l cluster.Lookup, found *cluster.LookupResult) string {
	return "the task may not read " + describeLookup(l) + ": " + found.Refused
}

// describeLookup describes a lookup for messages.
func describeLookup(l cluster.Lookup) string {
	where := ""
	if l.Namespace != "" {
		where = fmt.Sprintf(" in namespace %q", l.Namespace)
	}
	switch l.Kind {
	case cluster.LookupVariable:
		return fmt.Sprintf("variable %q", l.Name) + where
	case cluster.LookupVariables, cluster.LookupPaths:
		return fmt.Sprintf("variables under %q", l.Name) + where
	case cluster.LookupService:
		return fmt.Sprintf("service %q", l.Name) + where
	default:
		return string(l.Kind) + where
	}
}
