//go:build !planted

package session

// PlantedBug is empty except in the build that tests the client scenarios.
const PlantedBug = ""

func (*Keeper) plantBug() {}
