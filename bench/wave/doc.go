// Package wave plays a day with a wave of CPU beside the real Karpenter, for the profiles balanced and live.
//
// Each profile has a NodePool with the same seeded fleet. The server, the Kubernetes source, the agent and Karpenter are the real ones.
// Kubelets and usage are played. The server reads a history in which a slot of ten minutes has passed with each step. A step lasts until
// the raises and moves are over, and for a few seconds at least. Nothing waits for scale-downs or for Karpenter's consolidation, so those
// lag more than they would in a real day.
//
//	make bench-wave ARGS="-seed 2"
//
// Run it on an idle machine. The folder build/wave has the logs, and in story.log all that has happened to pods and nodes.
package wave
