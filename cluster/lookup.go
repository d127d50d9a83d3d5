package cluster

// Lookup is a dependency that a task reads before it starts and watches for changes: data that its
// templates use, a secret, or an identity token.
type Lookup struct {
	Kind      LookupKind
	Namespace string `json:",omitempty"` // "" is the task's namespace
	Name      string `json:",omitempty"` // a variable path, path prefix, service name or identity name
}

// LookupKind selects what a lookup reads, and which field of [LookupResult] holds the result.
type LookupKind string

// Lookup kinds.
const (
	// the variable at path Name, with its items, as the only element of Variables
	LookupVariable LookupKind = "variable"
	// all variables with the path prefix Name, with their items, sorted by path
	LookupVariables LookupKind = "variables"
	LookupPaths     LookupKind = "paths"    // the same without their items
	LookupService   LookupKind = "service"  // the instances of service Name, sorted by ID
	LookupServices  LookupKind = "services" // one instance per service and tag set, sorted by name
	LookupNodes     LookupKind = "nodes"    // all ready nodes, sorted by name
	LookupIdentity  LookupKind = "identity" // the workload identity token for identity Name
)

// TaskLookups holds all lookups of one task.
type TaskLookups struct {
	Alloc   ID
	Task    string
	Since   uint64 `json:",omitempty"` // the index up to which the node has this task's results; 0 for none
	Lookups []Lookup
}

// TaskLookupResults holds the lookup results of one task.
type TaskLookupResults struct {
	// why there are no results: the task is on another node, or has finished
	Refused string          `json:",omitempty"`
	Found   []*LookupResult `json:",omitempty"` // in the order of the lookups; nil if unchanged
}

// LookupResult is the result of a lookup.
type LookupResult struct {
	// Refused explains a denied lookup, such as a missing permission. The other fields are then
	// empty.
	Refused   string                 `json:",omitempty"`
	Variables []*Variable            `json:",omitempty"`
	Services  []*ServiceRegistration `json:",omitempty"`
	Nodes     []FoundNode            `json:",omitempty"`
	Token     *TaskToken             `json:",omitempty"`
	// Fallback holds the instances of another namespace's service, for a service that the task's
	// namespace does not declare; see [ServiceScope.Fallback].
	Fallback []*ServiceRegistration `json:",omitempty"`
}

// TaskToken is a signed workload identity token.
type TaskToken struct {
	Text    string // a JWT
	Expires int64  `json:",omitempty"` // unix nanoseconds; 0: never
	Renew   int64  `json:",omitempty"` // when to request the next token
}

// FoundNode is a node as templates see it.
type FoundNode struct {
	ID         ID
	Name       string
	Datacenter string
	Address    string
	Meta       map[string]string `json:",omitempty"`
}
