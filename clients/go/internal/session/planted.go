//go:build planted

package session

// PlantedBug names the bug that this build contains, to show that the client scenarios find it.
const PlantedBug = "renumber"

// plantBug gives unanswered calls new numbers, so that the cell cannot recognise them as retries.
func (k *Keeper) plantBug() {
	for _, c := range k.takeAllCalls() {
		k.enqueue(c)
	}
}
