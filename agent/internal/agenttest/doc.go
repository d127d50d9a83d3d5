// Package agenttest has the test helpers that the agent and its internal packages share.
package agenttest
