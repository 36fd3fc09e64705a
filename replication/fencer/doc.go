// Package fencer stops the machines that runs of plans replace, on the hypervisor of this node.
//
// Its input is the complete set of orders (Fencer.Set), and its output a Status for each dataset with a machine. It shuts
// a machine down for the step fence, and starts it again for a rollback. After the promotion, it pauses the machine
// whenever it runs. A journal in the node's data folder has the state before the fence.
//
// Fencer.Run owns all goroutines: one for each dataset.
package fencer
