from django.db import migrations, models

RATES = {"instant": "at once", "daily": "daily at 08:00", "weekly": "on Mondays at 08:00"}


class Migration(migrations.Migration):
    dependencies = (("board", "0004_cluster_remembers_mails"),)
    operations = (
        migrations.RemoveField("job", "submission"),
        migrations.RemoveField("search", "submission"),
        migrations.AlterField("search", "rate", models.CharField(choices=RATES, default="instant")),
    )
