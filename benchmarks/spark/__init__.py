"""Measures jobs on Spark: `costs` compares them with SQL joins and pandas."""
