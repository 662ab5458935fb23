import django.db.models.deletion
import django.utils.timezone
from django.db import migrations, models


class Migration(migrations.Migration):
    initial = True

    dependencies = []

    operations = [
        migrations.CreateModel(
            name="Change",
            fields=[
                (
                    "id",
                    models.BigAutoField(
                        auto_created=True, primary_key=True, serialize=False, verbose_name="ID"
                    ),
                ),
                ("model", models.CharField()),
                ("row", models.BigIntegerField()),
            ],
        ),
        migrations.CreateModel(
            name="Job",
            fields=[
                (
                    "id",
                    models.BigAutoField(
                        auto_created=True, primary_key=True, serialize=False, verbose_name="ID"
                    ),
                ),
                ("title", models.CharField(max_length=200)),
                ("text", models.TextField(blank=True, max_length=10000)),
                ("salary", models.PositiveIntegerField(blank=True, null=True)),
                ("is_open", models.BooleanField(default=True)),
                ("listed", models.DateTimeField(default=django.utils.timezone.now)),
            ],
        ),
        migrations.CreateModel(
            name="Search",
            fields=[
                (
                    "id",
                    models.BigAutoField(
                        auto_created=True, primary_key=True, serialize=False, verbose_name="ID"
                    ),
                ),
                ("email", models.EmailField(max_length=254)),
                ("words", models.CharField(blank=True, max_length=200)),
                (
                    "salary_min",
                    models.PositiveIntegerField(blank=True, null=True, verbose_name="lowest salary"),
                ),
                (
                    "rate",
                    models.CharField(
                        choices=[("instant", "instant"), ("daily", "daily"), ("weekly", "weekly")],
                        default="instant",
                    ),
                ),
                ("is_paused", models.BooleanField(default=False)),
                ("saved", models.DateTimeField(default=django.utils.timezone.now)),
            ],
        ),
        migrations.CreateModel(
            name="Mailed",
            fields=[
                (
                    "id",
                    models.BigAutoField(
                        auto_created=True, primary_key=True, serialize=False, verbose_name="ID"
                    ),
                ),
                ("email", models.EmailField(max_length=254)),
                ("job", models.ForeignKey(on_delete=django.db.models.deletion.CASCADE, to="board.job")),
            ],
            options={
                "constraints": [models.UniqueConstraint(fields=("email", "job"), name="mailed_once")],
            },
        ),
    ]
