// Package screens walks at random through the failures and commands of the demo, and judges the first screen
// of each node after each step. It sees only the text that an operator sees, and the results of a customer.
package screens
