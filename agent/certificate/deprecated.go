package certificate

// Meet is the former name of [Manager.RequestOnDemand].
//
// Deprecated: Use [Manager.RequestOnDemand].
func (m *Manager) Meet(names []string) {
	m.RequestOnDemand(names)
}

// Signed is the former name of [Manager.OnDemandDomains].
//
// Deprecated: Use [Manager.OnDemandDomains].
func (m *Manager) Signed() []string {
	return m.OnDemandDomains()
}

// Known is the former name of [Manager.Loaded].
//
// Deprecated: Use [Manager.Loaded].
func (m *Manager) Known() <-chan struct{} {
	return m.Loaded()
}

// Want is the former name of [Manager.SetNames].
//
// Deprecated: Use [Manager.SetNames].
func (m *Manager) Want(names []string) {
	m.SetNames(names)
}

// Keeper is the former name of [Manager].
//
// Deprecated: Use [Manager].
type Keeper = Manager
