"""Guesses about users' code and objects, from bytecode, syntax trees and the heap. `README.md` lists the questions."""
