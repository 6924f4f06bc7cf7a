"""The simulation of a store's whole life: conversion to a cluster, growth, drains and shrinking."""
