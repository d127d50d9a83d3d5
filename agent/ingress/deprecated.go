package ingress

import "github.com/cluster/cluster/cluster/route"

// Together calls [route.MergeStates].
//
// Deprecated: Use [route.MergeStates].
func Together(states []State) (routes []RouteState, problems []route.Problem) {
	converted := make([]route.IngressState, len(states))
	for i, s := range states {
		converted[i] = route.IngressState(s)
	}
	return route.MergeStates(converted)
}
