// Package docker is the "docker" driver, which runs tasks as containers in the node's Docker
// Engine.
//
// The containers belong to the engine and are found by their labels, so an agent restart does not
// affect them. The driver persists only a small log cursor file per container, the images that it
// pulled or reserved, and the names of the volumes that tasks used.
package docker
